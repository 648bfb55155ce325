// Threads, processes, signals and timers, as Linux has them.

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static volatile int counter;

static void *increment(void *unused) {
    int before = counter;
    getppid();
    counter = before + 1;
    return NULL;
}

static void *increment_under_lock(void *unused) {
    pthread_mutex_lock(&mutex);
    increment(NULL);
    pthread_mutex_unlock(&mutex);
    return NULL;
}

static void run_threads(long count, void *(*work)(void *)) {
    pthread_t threads[count];
    for (long index = 0; index < count; index++) CHECK(pthread_create(&threads[index], NULL, work, (void *)index) == 0);
    for (long index = 0; index < count; index++) CHECK(pthread_join(threads[index], NULL) == 0);
}

static long now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

CASE(threads) {
    run_threads(8, increment_under_lock);
    CHECK(counter == 8);

    pthread_cond_t condition = PTHREAD_COND_INITIALIZER;
    long deadline_us = now_us() + 2000;
    struct timespec deadline = {deadline_us / 1000000, deadline_us % 1000000 * 1000};
    pthread_mutex_lock(&mutex);
    CHECK(pthread_cond_timedwait(&condition, &mutex, &deadline) == ETIMEDOUT && now_us() >= deadline_us);
}

CASE(processes) {
    CHECK(WEXITSTATUS(system("exit 3")) == 3);
    CHECK(reads(fileno(popen("echo a | tr a b", "r")), "b\n"));
    FAILS(execl("/missing", "missing", NULL), ENOENT);

    pid_t child = fork();
    if (child == 0) pause();
    CHECK(waitpid(child, NULL, WNOHANG) == 0 && kill(child, SIGTERM) == 0 && WTERMSIG(status_of(child)) == SIGTERM);
    FAILS(kill(child, 0), ESRCH);

    // The pipe ends once the grandchild has followed its parent.
    int ends[2], armed[2];
    CHECK(pipe(ends) == 0 && pipe(armed) == 0);
    if (fork() == 0) {
        if (fork() != 0) _exit(!reads(armed[0], "x"));
        CHECK(prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && write(armed[1], "x", 1) == 1);
        pause();
    }
    CHECK(close(ends[1]) == 0 && reads(ends[0], ""));
}

static void count_signal(int number) {
    counter++;
}

static void handle(int number, int flags) {
    struct sigaction action = {.sa_handler = count_signal, .sa_flags = flags};
    CHECK(sigaction(number, &action, NULL) == 0);
}

CASE(signals) {
    sigset_t set, none;
    sigemptyset(&none);
    sigemptyset(&set);
    sigaddset(&set, SIGUSR1);
    handle(SIGUSR1, 0);
    CHECK(raise(SIGUSR1) == 0 && counter == 1);
    CHECK(sigprocmask(SIG_BLOCK, &set, NULL) == 0 && raise(SIGUSR1) == 0 && counter == 1);
    FAILS(sigsuspend(&none), EINTR);
    CHECK(counter == 2);

    struct signalfd_siginfo info;
    CHECK(kill(getpid(), SIGUSR1) == 0 && read(signalfd(-1, &set, 0), &info, sizeof info) > 0 && info.ssi_signo == SIGUSR1);

    int ends[2];
    handle(SIGUSR2, SA_RESTART);
    CHECK(pipe(ends) == 0);
    if (fork() == 0) exit(usleep(2000) || kill(getppid(), SIGUSR2) || usleep(2000) || write(ends[1], "x", 1) != 1);
    CHECK(reads(ends[0], "x") && counter == 3);
}

CASE(timers) {
    long start_us = now_us();
    int timer = timerfd_create(CLOCK_MONOTONIC, 0);
    struct itimerspec period = {{0, 1000000}, {0, 1000000}};
    uint64_t expiries;
    CHECK(timerfd_settime(timer, 0, &period, NULL) == 0 && usleep(5000) == 0);
    CHECK(read(timer, &expiries, 8) == 8 && expiries >= 5 && now_us() - start_us >= 5000 && close(timer) == 0);

    struct itimerval interval = {{0, 2000}, {0, 2000}}, off = {0};
    handle(SIGALRM, 0);
    CHECK(setitimer(ITIMER_REAL, &interval, NULL) == 0);
    while (counter < 3) FAILS(usleep(900000), EINTR);
    CHECK(setitimer(ITIMER_REAL, &off, NULL) == 0);
}
