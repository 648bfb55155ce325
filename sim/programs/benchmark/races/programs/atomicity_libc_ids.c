// Two threads draw an id from lrand48, which advances its state without a lock. The window is inside libc.
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static bool fixed;

static void *draw(void *result) {
    long *id = result;
    if (fixed) pthread_mutex_lock(&lock);
    *id = lrand48(); // race
    if (fixed) pthread_mutex_unlock(&lock);
    return NULL;
}

int main(void) {
    fixed = getenv("FIXED") != NULL;
    srand48(1);

    pthread_t threads[2];
    long ids[2];
    for (int i = 0; i < 2; i++) pthread_create(&threads[i], NULL, draw, &ids[i]);
    for (int i = 0; i < 2; i++) pthread_join(threads[i], NULL);

    if (ids[0] == ids[1]) {
        puts("RACE: one id was drawn twice");
        return 1;
    }
    return 0;
}
