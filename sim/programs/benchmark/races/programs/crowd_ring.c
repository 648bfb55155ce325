// A reader finds the newest entry of a ring, and then reads it without the lock. All of a hundred writers must run in
// between, since only the last of them overwrites that entry.
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

enum { SLOTS = 100, WRITERS = 100 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static atomic_int ring[SLOTS];
static int newest;
static bool fixed, is_overwritten;

static void *append(void *unused) {
    pthread_mutex_lock(&lock); // race
    newest++; // race
    ring[newest % SLOTS] = newest; // race
    pthread_mutex_unlock(&lock); // race
    return unused;
}

static void *read_newest(void *unused) {
    pthread_mutex_lock(&lock); // race
    int sequence = newest; // race
    if (!fixed) pthread_mutex_unlock(&lock); // race
    is_overwritten = ring[sequence % SLOTS] != sequence; // race
    if (fixed) pthread_mutex_unlock(&lock);
    return unused;
}

int main(void) {
    fixed = getenv("FIXED") != NULL;

    pthread_t reader, writers[WRITERS];
    pthread_create(&reader, NULL, read_newest, NULL);
    for (int i = 0; i < WRITERS; i++) pthread_create(&writers[i], NULL, append, NULL);
    for (int i = 0; i < WRITERS; i++) pthread_join(writers[i], NULL);
    pthread_join(reader, NULL);

    if (is_overwritten) {
        puts("RACE: read an entry of the next lap");
        return 1;
    }
    return 0;
}
