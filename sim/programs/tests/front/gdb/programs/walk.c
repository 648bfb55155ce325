// Two threads run `work`. No thread passes one of its instructions twice with the same r15.
#include <pthread.h>
#include <sys/syscall.h>
#include <unistd.h>

register long lap asm("r15");
long shared;

static void *work(void *index) {
    long saved = lap;
    for (lap = 1; lap <= 4; lap++) {
        long result;
        __asm__ volatile("syscall" : "=a"(result) : "a"(SYS_sched_yield) : "rcx", "r11", "memory");
        shared += 10 * lap + result + (long) index;
    }
    lap = saved;
    return index;
}

int main(void) {
    pthread_t other;
    pthread_create(&other, NULL, work, (void *) 1);
    work(0);
    return pthread_join(other, NULL);
}
