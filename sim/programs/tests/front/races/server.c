// A server that aborts once both of its threads have booked one seat.
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int seats = 1;

static void *book(void *unused) {
    for (;;) {
        usleep(20000);
        pthread_mutex_lock(&lock);
        int is_free = seats > 0;
        pthread_mutex_unlock(&lock);
        pthread_mutex_lock(&lock); // race
        seats -= is_free;
        if (seats < 0) abort();
        pthread_mutex_unlock(&lock);

        usleep(5000);
        pthread_mutex_lock(&lock);
        seats += is_free;
        pthread_mutex_unlock(&lock);
    }
    return unused;
}

int main(void) {
    pthread_create(&(pthread_t) {0}, NULL, book, NULL);
    usleep(12000);
    book(NULL);
}
