// Two clerks add to one balance without a lock.
#include <pthread.h>
#include <unistd.h>

long balance;

static void *add_one(void *unused) {
    long seen = balance;
    balance = seen + 1;
    return unused;
}

static void *add_ten(void *unused) {
    usleep(200);
    long seen = balance;
    balance = seen + 10;
    return unused;
}

int main(void) {
    pthread_t clerks[2];
    pthread_create(&clerks[0], NULL, add_one, NULL);
    pthread_create(&clerks[1], NULL, add_ten, NULL);
    for (int index = 0; index < 2; index++) pthread_join(clerks[index], NULL);
    return balance != 11;
}
