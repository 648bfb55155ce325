// Programs that come near a limit of the simulation. The first argument names the case.
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/inotify.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#define REQUIRE(condition) ((condition) ? (void)0 : (perror(#condition), exit(1)))

static atomic_long turn;
static long rounds;
static int progress[2];

static pthread_t start(void *(*function)(void *), long argument) {
    pthread_t thread;
    REQUIRE(pthread_create(&thread, NULL, function, (void *)argument) == 0);
    return thread;
}

static long milliseconds(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void *take_turns(void *first) {
    for (long own = (long)first; own < 2 * rounds; own += 2) {
        while (turn != own) {}
        turn = own + 1;
    }
    return NULL;
}

static void *sleep_and_count(void *microseconds) {
    usleep((long)microseconds);
    turn++;
    return NULL;
}

static void *call_with_lock(void *unused) {
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
    getppid();
    pthread_mutex_unlock(&lock);
    return unused;
}

static void *report_progress(void *unused) {
    getppid();
    turn = 1;
    REQUIRE(write(progress[1], "a", 1) == 1);
    REQUIRE(write(progress[1], "b", 1) == 1);
    return unused;
}

// Waits for a worker while it is busy, then without a timer, and then with one. All that may take 2 s.
static void wait_in_three_ways(void) {
    long began = milliseconds();
    REQUIRE(pipe(progress) == 0);
    start(report_progress, 0);
    while (turn == 0 && milliseconds() < began + 1500) sched_yield();

    char byte;
    REQUIRE(read(progress[0], &byte, 1) == 1);
    struct pollfd input = {progress[0], POLLIN};
    while (poll(&input, 1, 100) == 0) {}
    printf("%ld\n", milliseconds() - began);
}

int main(int count, char **words) {
    long number = count > 2 ? atol(words[2]) : 0;
    if (strcmp(words[1], "open_files") == 0) {
        struct rlimit limit;
        REQUIRE(getrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur == 16384);
        for (long index = 0; index < number; index++) REQUIRE(open("/bin/sh", O_RDONLY) >= 0);
    } else if (strcmp(words[1], "short_threads") == 0) {
        for (int index = 0; index < 600; index++) {
            pthread_detach(start(call_with_lock, 0));
            usleep(1);
        }
    } else if (strcmp(words[1], "long_threads") == 0) {
        for (int index = 0; index < 600; index++) start(sleep_and_count, 9000000);
    } else if (strcmp(words[1], "take_turns") == 0) {
        rounds = number;
        long began = milliseconds();
        start(take_turns, 0);
        take_turns((void *)1);
        printf("%ld\n", milliseconds() - began);
    } else if (strcmp(words[1], "spin") == 0) {
        if (number > 0) start(sleep_and_count, number);
        while (turn == 0) {}
    } else if (strcmp(words[1], "count") == 0) {
        for (;;) turn++;
    } else if (strcmp(words[1], "hang_without_inotify") == 0) {
        while (inotify_init() >= 0) {}
        pause();
    } else {
        wait_in_three_ways();
    }
    return 0;
}
