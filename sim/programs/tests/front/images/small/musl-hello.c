/* Prints what a dynamically linked musl program knows of itself, and resolves an optional name. */
#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <sys/auxv.h>
#include <unistd.h>

static int print_addresses(const char *name) {
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *addresses;
    int error = getaddrinfo(name, NULL, &hints, &addresses);
    if (error != 0) {
        printf("error: %s\n", gai_strerror(error));
        return 1;
    }

    for (const struct addrinfo *entry = addresses; entry != NULL; entry = entry->ai_next) {
        char text[64];
        error = getnameinfo(entry->ai_addr, entry->ai_addrlen, text, sizeof text, NULL, 0, NI_NUMERICHOST);
        printf("address: %s\n", error == 0 ? text : gai_strerror(error));
    }
    freeaddrinfo(addresses);
    return 0;
}

int main(int argc, char **argv) {
    char executable[PATH_MAX] = {0};
    if (readlink("/proc/self/exe", executable, sizeof executable - 1) < 0) {
        perror("/proc/self/exe");
        return 1;
    }

    printf("argv0: %s\n", argv[0]);
    printf("uid: %u\n", getuid());
    printf("exe: %s\n", executable);
    printf("execfn: %s\n", (const char *)getauxval(AT_EXECFN));
    return argc > 1 ? print_addresses(argv[1]) : 0;
}
