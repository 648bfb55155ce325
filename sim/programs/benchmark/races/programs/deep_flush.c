// A flush releases the lock before it resets the count. The window opens once, at the 5,000th pass of a hot lock.
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

enum { WRITERS = 2, RECORDS_PER_WRITER = 6000, FLUSH_AT = 5000 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static bool fixed;
static int pending, flushed;

static void *record(void *unused) {
    for (int i = 0; i < RECORDS_PER_WRITER; i++) {
        pthread_mutex_lock(&lock); // race
        pending++; // race
        if (pending == FLUSH_AT && flushed == 0) { // race
            flushed = pending; // race
            if (!fixed) { // race
                pthread_mutex_unlock(&lock); // race
                pthread_mutex_lock(&lock); // race
            }
            pending = 0; // race
        }
        pthread_mutex_unlock(&lock); // race
    }
    return unused;
}

int main(void) {
    fixed = getenv("FIXED") != NULL;

    pthread_t writers[WRITERS];
    for (int i = 0; i < WRITERS; i++) pthread_create(&writers[i], NULL, record, NULL);
    for (int i = 0; i < WRITERS; i++) pthread_join(writers[i], NULL);

    if (pending + flushed != WRITERS * RECORDS_PER_WRITER) {
        puts("RACE: records are lost");
        return 1;
    }
    return 0;
}
