// Changes generated code, stores to a variable before it loads that, and maps a file of the host.
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

unsigned char *code;
volatile long level;

void generated(void) {}

int call_with(int index, unsigned char byte) {
    code[index] = byte;
    getppid();
    return ((int (*)(void))code)();
}

int main(int count, char **words) {
    if (count > 1) {
        char *bytes = mmap(0, 1, PROT_READ, MAP_PRIVATE, open(words[1], O_RDONLY), 0);
        usleep(bytes[0]);
        return 0;
    }

    // `cld; mov eax, 7; ret`
    code = mmap(0, 64, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    memcpy(code, "\xfc\xb8\x07\0\0\0\xc3", 7);
    generated();
    level = call_with(2, 8);
    level = call_with(0, 0x90) + 1;
    long seen = level;
    return seen != 9;
}
