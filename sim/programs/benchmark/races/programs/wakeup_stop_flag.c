// A flag is set and signalled without the mutex, so the signal can fall between the worker's check and its wait.
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdlib.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static atomic_bool is_stopping;
static bool fixed;

static void *work(void *unused) {
    pthread_mutex_lock(&lock);
    while (!is_stopping) { // race
        pthread_cond_wait(&changed, &lock); // race
    }
    pthread_mutex_unlock(&lock);
    return unused;
}

static void stop(void) {
    if (fixed) pthread_mutex_lock(&lock);
    is_stopping = true; // race
    pthread_cond_signal(&changed); // race
    if (fixed) pthread_mutex_unlock(&lock);
}

int main(void) {
    fixed = getenv("FIXED") != NULL;

    pthread_t worker;
    pthread_create(&worker, NULL, work, NULL);
    stop();
    pthread_join(worker, NULL);
    return 0;
}
