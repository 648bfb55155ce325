// Two processes append to a log in shared memory. Each reserves its slot with a load and then a store.
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum { WRITERS = 2 };

struct log {
    atomic_int length;
    atomic_int entries[WRITERS];
};

static bool fixed;

static int reserve(struct log *log) {
    if (fixed) return atomic_fetch_add(&log->length, 1);

    int slot = atomic_load_explicit(&log->length, memory_order_acquire); // race
    atomic_store_explicit(&log->length, slot + 1, memory_order_release); // race
    return slot;
}

int main(void) {
    fixed = getenv("FIXED") != NULL;
    struct log *log = mmap(NULL, sizeof *log, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (log == MAP_FAILED) {
        perror("mmap");
        return 2;
    }

    for (int writer = 1; writer <= WRITERS; writer++) {
        if (fork() == 0) {
            log->entries[reserve(log)] = writer; // race
            _exit(0);
        }
    }
    for (int i = 0; i < WRITERS; i++) wait(NULL);

    if (log->length != WRITERS) {
        puts("RACE: an entry was overwritten");
        return 1;
    }
    return 0;
}
