// The passing of time, and loops that make no system call.

static long monotonic_ns(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000 + time.tv_nsec;
}

static long timed_work(long amount) {
    long start = monotonic_ns();
    for (volatile long done = 0; done < amount; done++) continue;
    return monotonic_ns() - start;
}

CASE(calibration_ends) {
    long amount = 1;
    while (timed_work(amount) <= 1000) CHECK((amount *= 2) < 1 << 20);

    // Each batch is sized to fill the rest of 10 us, at the speed so far.
    long start = monotonic_ns(), total = 0;
    for (long spent = 0, batch = 100; spent < 10000; batch = 1 + total * (10000 - spent) / (spent + 1)) {
        CHECK(batch < 1 << 20);
        for (volatile long done = 0; done < batch; done++) continue;
        total += batch;
        spent = monotonic_ns() - start;
    }
}

CASE(clock_of_calls_follows_the_vdso) {
    for (int reads = 1; reads < 250; reads += 31) {
        long last = 0;
        for (int read = 0; read < reads; read++) last = monotonic_ns();

        struct timespec time;
        CHECK(syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &time) == 0);
        CHECK(time.tv_sec * 1000000000 + time.tv_nsec >= last);
    }
}

static void ignore_alarm(int number) {}

CASE(interrupted_sleep_ends) {
    signal(SIGALRM, ignore_alarm);
    ualarm(300, 300);
    struct timespec rest = {0, 200000000};
    for (int tries = 0; nanosleep(&rest, &rest) != 0; tries++) CHECK(tries < 2000);
    ualarm(0, 0);
}

// Prints the microseconds by which a timeout, a sleep and a timer of 200 ms are late.
CASE(lateness) {
    int timer = timerfd_create(CLOCK_MONOTONIC, 0);
    for (int kind = 0; kind < 3; kind++) {
        long start = monotonic_ns(), count;
        if (kind == 0) CHECK(poll(NULL, 0, 200) == 0);
        if (kind == 1) CHECK(usleep(200000) == 0);
        if (kind == 2) {
            CHECK(timerfd_settime(timer, 0, &(struct itimerspec){.it_value = {0, 200000000}}, NULL) == 0);
            CHECK(read(timer, &count, sizeof count) == sizeof count);
        }
        printf("%ld\n", (monotonic_ns() - start) / 1000 - 200000);
    }
}

// Prints the number of tries that fit in 0.2 s.
CASE(retries) {
    CHECK(flock(creat("lock", 0666), LOCK_EX) == 0);
    long tries = 0;
    for (long end = monotonic_ns() + 200000000; monotonic_ns() < end; tries++) {
        int fd = open("lock", O_RDWR);
        FAILS(flock(fd, LOCK_EX | LOCK_NB), EAGAIN);
        close(fd);
    }
    printf("%ld\n", tries);
}

static volatile long awaited, waited_rounds;

static void *end_wait(void *unused) {
    usleep(300);
    awaited = 1;
    return NULL;
}

// Echoes its input around a wait, and prints the number of rounds.
static void wait_and_count(int has_pause) {
    printf("%c\n", getchar());
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, end_wait, NULL) == 0);
    if (has_pause) {
        for (; !awaited; waited_rounds++) _mm_pause();
    } else {
        while (!awaited) waited_rounds++;
    }
    printf("%ld\n%c\n", waited_rounds, getchar());
}

CASE(counting_wait) {
    wait_and_count(0);
}

CASE(counting_wait_and_late_failure) {
    wait_and_count(1);
    puts("done");
    sleep(5);
    abort();
}

// Waits for an hour, in the way that the variable WAIT names. A child keeps the node awake, so that it sees each jump.
CASE(long_wait) {
    if (fork() == 0) {
        while (usleep(100000) == 0) continue;
    }
    puts("done");
    fflush(stdout);

    const char *kind = getenv("WAIT");
    struct itimerspec hour = {.it_value = {3600, 0}};
    struct itimerspec end = {.it_value = {time(NULL) + 3600, 0}};
    int fd = timerfd_create(CLOCK_REALTIME, 0);
    if (strcmp(kind, "relative") == 0) CHECK(timerfd_settime(fd, 0, &hour, NULL) == 0);
    if (strcmp(kind, "timer") == 0) CHECK(timerfd_settime(fd, TFD_TIMER_ABSTIME, &end, NULL) == 0);
    if (strcmp(kind, "sleep") == 0) CHECK(clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &end.it_value, NULL) == 0);
    sleep(3600);
}

CASE(watch_for_a_jump) {
    int fd = timerfd_create(CLOCK_REALTIME, 0);
    CHECK(timerfd_settime(fd, TFD_TIMER_ABSTIME | TFD_TIMER_CANCEL_ON_SET, &(struct itimerspec){}, NULL) == 0);
}
