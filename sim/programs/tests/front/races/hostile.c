// Two threads do all that a breakpoint could disturb. It exits with 0 on the real kernel, under any schedule.
#define _GNU_SOURCE
#include <assert.h>
#include <dlfcn.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

// Each table lies within its function, and decodes as `mov (%rdi), %eax` and `lock incl (%rdi)`.
#define TABLE ".byte 0x8b, 0x07, 0xf0, 0xff, 0x07, 0x8b, 0x07, 0xc3\n"
static const unsigned char EXPECTED[] = {0x8b, 0x07, 0xf0, 0xff, 0x07, 0x8b, 0x07, 0xc3};

const unsigned char *named_table(void), *table_after_return(void), *table_after_call(void);
int patched(int *value);
__asm__(".text\n"
        "named_table: .cfi_startproc\n lea 1f(%rip), %rax\n lea 2f(%rip), %rdx\n jmp *%rdx\n 1: " TABLE "2: ret\n .cfi_endproc\n"
        "table_after_return: .cfi_startproc\n lea table_after_return(%rip), %rax\n add $12, %rax\n ret\n " TABLE ".cfi_endproc\n"
        "table_after_call: .cfi_startproc\n call 1f\n " TABLE "1: pop %rax\n ret\n .cfi_endproc\n"
        ".balign 4096\n patched: .cfi_startproc\n mov (%rdi), %eax\n ret\n .cfi_endproc\n .balign 4096\n");

static atomic_int traps, faults, counter;
static int *guarded;

static void count_trap(int number) { traps++; }

static void allow_access(int number) {
    faults++;
    mprotect(guarded, 4096, PROT_READ | PROT_WRITE);
}

static void read_tables(void) {
    assert(!memcmp(named_table(), EXPECTED, sizeof EXPECTED));
    assert(!memcmp(table_after_return(), EXPECTED, sizeof EXPECTED));
    assert(!memcmp(table_after_call(), EXPECTED, sizeof EXPECTED));
}

static void start_children(void) {
    int status;
    pid_t child = fork();
    if (child == 0) {
        int before = counter++;
        _exit(counter == before + 1 ? 7 : 1);
    }
    assert(waitpid(child, &status, 0) == child && WEXITSTATUS(status) == 7);

    // This child shares the memory until it executes.
    assert(!posix_spawn(&child, "/bin/true", NULL, NULL, (char *[]) {"true", NULL}, NULL));
    assert(waitpid(child, &status, 0) == child && status == 0);
}

static void use_library(void) {
    void *library = dlopen("./library.so", RTLD_NOW);
    int (*add)(int) = dlsym(library, "add");
    assert(add(2) == 2 && add(3) == 5);
    dlclose(library);
}

static void *block_signals_and_count(void *unused) {
    sigset_t all;
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, NULL);
    for (int round = 0; round < 50; round++) {
        counter++;
        read_tables();
        usleep(1000);
    }
    return unused;
}

int main(void) {
    signal(SIGTRAP, count_trap);
    signal(SIGSEGV, allow_access);
    guarded = mmap(NULL, 4096, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    pthread_t other;
    pthread_create(&other, NULL, block_signals_and_count, NULL);

    for (int round = 1; round <= 2; round++) {
        __asm__ volatile("int3");
        raise(SIGTRAP);
        assert(traps == 2 * round);

        mprotect(guarded, 4096, PROT_NONE);
        *(volatile int *) guarded = round;
        assert(faults == round);

        start_children();
        use_library();
    }

    // The load becomes `lea (%rdi), %eax`.
    unsigned char *code = (unsigned char *) patched;
    assert(!mprotect(code, 4096, PROT_READ | PROT_WRITE | PROT_EXEC) && *code == 0x8b);
    *code = 0x8d;
    assert(!mprotect(code, 4096, PROT_READ | PROT_EXEC) && patched((int *) 42) == 42);

    pthread_join(other, NULL);
    assert(counter == 50);
}
