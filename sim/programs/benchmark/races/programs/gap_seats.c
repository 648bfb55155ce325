// The check for a free seat and its booking each hold the lock, but not together.
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static bool fixed;
static int seats = 1;

static void *book(void *unused) {
    pthread_mutex_lock(&lock); // race
    bool is_free = seats > 0; // race
    if (!fixed) { // race
        pthread_mutex_unlock(&lock); // race
        pthread_mutex_lock(&lock); // race
    }
    seats -= is_free; // race
    pthread_mutex_unlock(&lock); // race
    return unused;
}

int main(void) {
    fixed = getenv("FIXED") != NULL;

    pthread_t customers[2];
    for (int i = 0; i < 2; i++) pthread_create(&customers[i], NULL, book, NULL);
    for (int i = 0; i < 2; i++) pthread_join(customers[i], NULL);

    if (seats < 0) {
        puts("RACE: one seat was sold twice");
        return 1;
    }
    return 0;
}
