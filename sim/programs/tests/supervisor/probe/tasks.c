// Signals, timers, System V's objects, and the attributes of processes.

static void append_value(int number, siginfo_t *info, void *context) {
    counter = 10 * counter + info->si_value.sival_int;
}

static sigset_t block(int number) {
    sigset_t set;
    CHECK(sigemptyset(&set) == 0 && sigaddset(&set, number) == 0 && sigprocmask(SIG_BLOCK, &set, NULL) == 0);
    return set;
}

CASE(realtime_signals) {
    struct sigaction action = {.sa_sigaction = append_value, .sa_flags = SA_SIGINFO};
    sigset_t set = block(SIGRTMIN), pending;
    CHECK(sigaction(SIGRTMIN, &action, NULL) == 0);
    for (int value = 2; value < 5; value++) CHECK(sigqueue(getpid(), SIGRTMIN, (union sigval){value}) == 0);
    CHECK(pthread_sigqueue(pthread_self(), SIGRTMIN, (union sigval){1}) == 0);
    CHECK(sigpending(&pending) == 0 && sigismember(&pending, SIGRTMIN));
    CHECK(sigprocmask(SIG_UNBLOCK, &set, NULL) == 0 && counter == 1234);

    struct signalfd_siginfo infos[3];
    block(SIGRTMIN);
    CHECK(syscall(SYS_tkill, gettid(), SIGRTMIN) == 0 && raise(SIGRTMIN) == 0);
    CHECK(read(syscall(SYS_signalfd, -1, &set, 8), infos, sizeof infos) == 2 * sizeof *infos);
    FAILS(syscall(SYS_tgkill, getppid(), gettid(), 0), ESRCH);
}

static char alternate_stack[1 << 16];

static void allow_access(int number, siginfo_t *info, void *context) {
    CHECK(number == SIGSEGV && info->si_signo == SIGSEGV && info->si_code == SEGV_ACCERR);
    CHECK((char *)context > alternate_stack && (char *)context < alternate_stack + sizeof alternate_stack);
    CHECK(mprotect(info->si_addr, 1, PROT_READ | PROT_WRITE) == 0);
}

CASE(handler_of_a_fault) {
    struct sigaction action = {.sa_sigaction = allow_access, .sa_flags = SA_SIGINFO | SA_ONSTACK};
    CHECK(sigaltstack(&(stack_t){alternate_stack, 0, sizeof alternate_stack}, NULL) == 0);
    CHECK(sigaction(SIGSEGV, &action, NULL) == 0);
    for (int round = 0; round < 2; round++) {
        volatile char *page = mmap(NULL, 1, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        CHECK(++*page == 1);
    }
}

static void *wait_forever(void *unused) {
    pause();
    return NULL;
}

static void *spin_with_signals_blocked(void *unused) {
    sigset_t all;
    CHECK(sigfillset(&all) == 0 && pthread_sigmask(SIG_BLOCK, &all, NULL) == 0);
    while (counter == 0) continue;
    return NULL;
}

static void *read_late_text(void *fd) {
    CHECK(reads((long)fd, "late"));
    return NULL;
}

// Starts a thread, and gives it the time to reach its wait.
static pthread_t start_thread(void *(*work)(void *), long argument, long delay_us) {
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, work, (void *)argument) == 0 && usleep(delay_us) == 0);
    return thread;
}

CASE(cancellation) {
    void *result;
    pthread_t thread = start_thread(wait_forever, 0, 1000);
    CHECK(pthread_cancel(thread) == 0 && pthread_join(thread, &result) == 0 && result == PTHREAD_CANCELED);
}

CASE(spin_of_a_thread_that_blocks_all_signals) {
    pthread_t thread = start_thread(spin_with_signals_blocked, 0, 100);
    counter = 1;
    CHECK(pthread_join(thread, NULL) == 0);
}

CASE(close_does_not_wake_a_reader) {
    int ends[2];
    CHECK(pipe(ends) == 0);
    pthread_t thread = start_thread(read_late_text, ends[0], 2000000);
    CHECK(close(ends[0]) == 0 && usleep(1000) == 0 && write(ends[1], "late", 4) == 4 && pthread_join(thread, NULL) == 0);
}

static void *lock_and_end(void *robust) {
    CHECK(pthread_mutex_lock(robust) == 0);
    return NULL;
}

CASE(robust_mutexes) {
    pthread_mutex_t *robust = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    pthread_mutexattr_t kind;
    CHECK(pthread_mutexattr_init(&kind) == 0 && pthread_mutexattr_setpshared(&kind, PTHREAD_PROCESS_SHARED) == 0);
    CHECK(pthread_mutexattr_setrobust(&kind, PTHREAD_MUTEX_ROBUST) == 0);
    CHECK(pthread_mutex_init(&robust[0], &kind) == 0 && pthread_mutex_init(&robust[1], &kind) == 0);

    pid_t child = fork();
    if (child == 0) _exit(pthread_mutex_lock(&robust[0]) || raise(SIGKILL));
    CHECK(status_of(child) == SIGKILL && pthread_mutex_lock(&robust[0]) == EOWNERDEAD);

    CHECK(pthread_join(start_thread(lock_and_end, (long)&robust[1], 0), NULL) == 0);
    CHECK(pthread_mutex_lock(&robust[1]) == EOWNERDEAD);
}

CASE(posix_timers) {
    sigset_t set = block(SIGRTMIN);
    timer_t timer;
    struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGRTMIN, .sigev_value = {7}};
    struct itimerspec setting = {{0, 1000000}, {0, 1000000}}, present;
    CHECK(timer_create(CLOCK_MONOTONIC, &event, &timer) == 0 && timer_settime(timer, 0, &setting, NULL) == 0);

    siginfo_t info;
    CHECK(usleep(20000) == 0 && sigwaitinfo(&set, &info) == SIGRTMIN && info.si_code == SI_TIMER);
    CHECK(info.si_value.sival_int == 7 && info.si_overrun >= 10 && timer_getoverrun(timer) >= 10);
    CHECK(timer_gettime(timer, &present) == 0 && present.it_interval.tv_nsec == 1000000 && timer_delete(timer) == 0);
    FAILS(timer_delete(timer), EINVAL);

    struct itimerval alarm_setting;
    CHECK(timerfd_gettime(timerfd_create(CLOCK_MONOTONIC, 0), &present) == 0 && nanos_of(present.it_value) == 0);
    CHECK(alarm(900) == 0 && getitimer(ITIMER_REAL, &alarm_setting) == 0 && alarm_setting.it_value.tv_sec > 800);
    CHECK(alarm(0) > 800);

    // A timer that starts in the past counts the expiries since then.
    long expiries, fd = timerfd_create(CLOCK_REALTIME, 0);
    CHECK(timerfd_settime(fd, TFD_TIMER_ABSTIME, &(struct itimerspec){{1000, 0}, {time(NULL) - 2500, 0}}, NULL) == 0);
    CHECK(read(fd, &expiries, 8) == 8 && expiries == 3 && timerfd_gettime(fd, &present) == 0 && present.it_value.tv_sec <= 500);
}

CASE(timers_check_their_flags_and_clocks) {
    struct itimerspec setting = {.it_value = {0, 1}};
    long expiries, fd = timerfd_create(CLOCK_REALTIME, 0);
    FAILS(timerfd_settime(fd, 4, &setting, NULL), EINVAL);
    FAILS(timerfd_settime(-1, 4, &setting, NULL), EINVAL);

    // This flag changes nothing for a relative timer.
    CHECK(timerfd_settime(fd, TFD_TIMER_CANCEL_ON_SET, &setting, NULL) == 0);
    CHECK(read(fd, &expiries, sizeof expiries) == sizeof expiries && expiries == 1);

    int timer;
    clockid_t only_readable[] = {CLOCK_MONOTONIC_RAW, CLOCK_MONOTONIC_COARSE, CLOCK_REALTIME_COARSE};
    for (int index = 0; index < 3; index++) {
        CHECK(clock_nanosleep(only_readable[index], 0, &setting.it_value, NULL) == EOPNOTSUPP);
        FAILS(syscall(SYS_timer_create, only_readable[index], NULL, &timer), EOPNOTSUPP);
        FAILS(timerfd_create(only_readable[index], 0), EINVAL);
    }

    // The kernel takes SIGEV_THREAD for SIGEV_SIGNAL, and ignores the flags of these two calls that it does not know.
    sigset_t set = block(SIGUSR1);
    struct sigevent event = {.sigev_notify = SIGEV_THREAD, .sigev_signo = SIGUSR1};
    CHECK(syscall(SYS_timer_create, CLOCK_TAI, &event, &timer) == 0);
    FAILS(syscall(SYS_timer_settime, timer, 0, NULL, NULL), EINVAL);
    CHECK(syscall(SYS_timer_settime, timer, 4, &setting, NULL) == 0 && sigwaitinfo(&set, NULL) == SIGUSR1);
    CHECK(clock_nanosleep(CLOCK_BOOTTIME, 4, &setting.it_value, NULL) == 0);
}

CASE(clocks) {
    struct timespec time;
    struct timeval now;
    struct tms used;
    struct rusage usage;
    long before = clock();
    CHECK(syscall(SYS_nanosleep, &(struct timespec){0, 400000000}, NULL) == 0);
    CHECK(before < 10 * CLOCKS_PER_SEC && clock() - before < CLOCKS_PER_SEC / 5);
    CHECK(times(&used) != -1 && used.tms_cutime == 0 && getrusage(RUSAGE_THREAD, &usage) == 0);

    CHECK(syscall(SYS_gettimeofday, &now, NULL) == 0 && labs(syscall(SYS_time, NULL) - now.tv_sec) < 60);
    FAILS(syscall(SYS_clock_getres, 99, &time), EINVAL);
    FAILS(nanosleep(&((struct timespec){0, 1000000000}), NULL), EINVAL);
}

CASE(system_v_segments) {
    key_t key = ftok(".", 7);
    int id = shmget(key, 4096, IPC_CREAT | IPC_EXCL | 0600), *shared = shmat(id, NULL, 0);
    FAILS(shmget(key, 4096, IPC_CREAT | IPC_EXCL | 0600), EEXIST);
    pid_t child = fork();
    if (child == 0) exit(!(*(int *)shmat(shmget(key, 0, 0), NULL, 0) = 42));

    struct shmid_ds status;
    CHECK(status_of(child) == 0 && shmctl(id, IPC_RMID, NULL) == 0 && *shared == 42);
    CHECK(shmctl(id, IPC_STAT, &status) == 0 && status.shm_nattch == 1 && shmdt(shared) == 0);
    FAILS(shmctl(id, IPC_STAT, &status), EINVAL);
}

CASE(system_v_semaphores) {
    int id = semget(IPC_PRIVATE, 2, 0600);
    struct sembuf take_both[] = {{0, -1, SEM_UNDO}, {1, -1, 0}}, give = {1, 1, 0};
    CHECK(semctl(id, 0, SETVAL, 1) == 0);
    FAILS(semtimedop(id, take_both, 2, &((struct timespec){0, 1000})), EAGAIN);

    pid_t child = fork();
    if (child == 0) exit(semop(id, take_both, 2));
    CHECK(usleep(1000) == 0 && syscall(SYS_semop, id, &give, 1) == 0 && status_of(child) == 0);
    CHECK(semctl(id, 0, GETVAL) == 1 && semctl(id, 1, GETVAL) == 0 && semctl(id, 0, IPC_RMID) == 0);
}

static void *execute_script(void *unused) {
    execl("./script", "ignored", "7", NULL);
    exit(1);
}

CASE(execution) {
    const char text[] = "#!./shell -e\nread name < /proc/self/comm; test $0 = ./$name; exit $1\n";
    int shell = creat("shell", 0777), script = creat("script", 0666), source = open("/bin/sh", O_RDONLY);
    while (sendfile(shell, source, NULL, 1 << 20) > 0) continue;
    CHECK(write(script, text, strlen(text)) > 0 && close(script) == 0 && close(shell) == 0);
    FAILS(execl("./script", "script", NULL), EACCES);
    CHECK(chmod("script", 0777) == 0);

    pid_t child = fork();
    if (child == 0) run_threads(1, execute_script);
    CHECK(WEXITSTATUS(status_of(child)) == 7);

    siginfo_t info;
    child = syscall(SYS_fork);
    if (child == 0) _exit(fexecve(source, (char *[]){"sh", "-c", "exit 8", NULL}, environ));
    CHECK(waitid(P_PID, child, &info, WEXITED) == 0 && info.si_status == 8);

    if (vfork() == 0) _exit(9);
    CHECK(waitid(P_ALL, 0, &info, WEXITED) == 0 && info.si_status == 9);
}

CASE(descriptor_limit) {
    struct rlimit limit = {32, 32};
    drop_privileges();
    CHECK(syscall(SYS_setrlimit, RLIMIT_NOFILE, &limit) == 0 && fcntl(1, F_DUPFD, 31) == 31);
    FAILS(fcntl(1, F_DUPFD, 31), EMFILE);

    limit.rlim_max = 33;
    FAILS(setrlimit(RLIMIT_NOFILE, &limit), EPERM);
    CHECK(syscall(SYS_getrlimit, RLIMIT_NOFILE, &limit) == 0 && limit.rlim_max == 32);
}

CASE(users_and_sessions) {
    unsigned ids[3], header[2] = {0x20080522, 0}, capabilities[6];
    drop_privileges();
    CHECK(getresuid(ids, ids + 1, ids + 2) == 0 && ids[2] == geteuid());
    CHECK(getresgid(ids, ids + 1, ids + 2) == 0 && ids[2] == getegid());
    CHECK(setreuid(-1, getuid()) == 0 && setregid(-1, getgid()) == 0 && setgid(getgid()) == 0);
    FAILS(setuid(0), EPERM);
    FAILS(setresuid(-1, 0, -1), EPERM);
    FAILS(setresgid(-1, 12345, -1), EPERM);
    FAILS(syscall(SYS_setgroups, 0, NULL), EPERM);
    CHECK(getgroups(0, NULL) >= 0);

    // These return the earlier id, and no error.
    CHECK(syscall(SYS_setfsuid, 0) == geteuid() && syscall(SYS_setfsuid, -1) == geteuid());
    CHECK(syscall(SYS_setfsgid, 12345) == getegid() && syscall(SYS_setfsgid, -1) == getegid());
    CHECK(syscall(SYS_capget, header, capabilities) == 0 && capabilities[0] == 0);

    CHECK(getpgrp() != getpid() && setsid() == getpid() && getsid(0) == getpid() && getpgid(0) == getpid());
    FAILS(setsid(), EPERM);
    FAILS(setpgid(0, 0), EPERM);
    FAILS(getsid(INT_MAX), ESRCH);
}

CASE(scheduling) {
    struct sched_param parameter;
    struct timespec slice;
    CHECK(sched_get_priority_min(SCHED_FIFO) == 1 && sched_get_priority_max(SCHED_FIFO) == 99);
    CHECK(sched_getparam(0, &parameter) == 0 && sched_setparam(0, &parameter) == 0);
    CHECK(sched_rr_get_interval(0, &slice) == 0 && slice.tv_sec == 0 && sched_yield() == 0);

    cpu_set_t cores;
    unsigned core;
    CPU_ZERO(&cores);
    FAILS(sched_setaffinity(0, sizeof cores, &cores), EINVAL);
    CHECK(sched_getaffinity(0, sizeof cores, &cores) == 0 && syscall(SYS_getcpu, &core, NULL) == 0 && CPU_ISSET(core, &cores));

    CHECK(sched_setscheduler(0, SCHED_IDLE, &parameter) == 0 && sched_getscheduler(0) == SCHED_IDLE);
    CHECK(setpriority(PRIO_PROCESS, 0, 19) == 0 && getpriority(PRIO_PROCESS, 0) == 19);
}

static int file_has(const char *path, const char *text) {
    char contents[8192] = "";
    return read(open(path, O_RDONLY), contents, sizeof contents - 1) > 0 && strstr(contents, text);
}

CASE(process_files) {
    CHECK(prctl(PR_SET_NAME, "worker") == 0 && file_has("/proc/thread-self/stat", "(worker)"));
    CHECK(file_has("/proc/self/status", "\nUid:") && file_has("/proc/self/maps", "r-xp"));
    CHECK(file_has("/proc/self/mountinfo", " - "));
    CHECK(file_has("/proc/sys/kernel/random/uuid", "-4") && file_has("/proc/sys/kernel/random/boot_id", "-4"));

    char path[32];
    pid_t child = fork();
    if (child == 0) _exit(pause());
    sprintf(path, "/proc/%d/stat", child);
    while (!file_has(path, ") S ")) usleep(20000);
    CHECK(kill(child, SIGKILL) == 0 && waitid(P_PID, child, NULL, WEXITED | WNOWAIT) == 0 && file_has(path, ") Z "));
}

// AddressSanitizer maps this much, and touches little of it.
CASE(shadow_memory) {
    int flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED | MAP_NORESERVE;
    char *shadow = mmap((void *)(1L << 41), 1L << 42, PROT_READ | PROT_WRITE, flags, -1, 0);
    CHECK(shadow != MAP_FAILED && ++shadow[1L << 41] == 1 && malloc(1 << 20));
}
