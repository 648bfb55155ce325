// A length is published before its entry. Neither store is a locked instruction.
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

static atomic_int length, entry;
static bool fixed;

static void *append(void *unused) {
    if (fixed) {
        atomic_store_explicit(&entry, 1, memory_order_release);
        atomic_store_explicit(&length, 1, memory_order_release);
    } else {
        atomic_store_explicit(&length, 1, memory_order_release); // race
        atomic_store_explicit(&entry, 1, memory_order_release); // race
    }
    return unused;
}

int main(void) {
    fixed = getenv("FIXED") != NULL;

    pthread_t writer;
    pthread_create(&writer, NULL, append, NULL);
    bool is_blank = length == 1 && entry == 0; // race
    pthread_join(writer, NULL);

    if (is_blank) {
        puts("RACE: read a blank entry");
        return 1;
    }
    return 0;
}
