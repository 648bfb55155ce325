// What `/proc` shows of processes, their limits and priorities, and the order of errors.

// Returns a numeric field of `stat`, by its number in proc_pid_stat(5).
static long stat_field(pid_t process, int number) {
    char path[32], text[1024] = "";
    sprintf(path, "/proc/%d/stat", process);
    int fd = open(path, O_RDONLY);
    CHECK(read(fd, text, sizeof text - 1) > 0 && close(fd) == 0);

    char *field = strrchr(text, ')');
    for (int index = 2; index < number; index++) field = strchr(field + 1, ' ');
    return atol(field);
}

// Returns the sum of the numbers that follow a name at the start of a line.
static long sum_of_lines(const char *path, const char *name) {
    char line[4096];
    long sum = 0;
    FILE *file = fopen(path, "r");
    CHECK(file);
    while (fgets(line, sizeof line, file)) {
        if (strncmp(line, name, strlen(name)) == 0) sum += atol(line + strlen(name));
    }
    CHECK(fclose(file) == 0);
    return sum;
}

static long ticks_since_boot(void) {
    struct timespec now;
    CHECK(clock_gettime(CLOCK_BOOTTIME, &now) == 0);
    return nanos_of(now) / 10000000;
}

CASE(proc_agrees_with_the_clocks) {
    CHECK(usleep(30000) == 0);
    long before = ticks_since_boot();
    pid_t child = fork();
    if (child == 0) _exit(pause());
    long started = stat_field(child, 22), after = ticks_since_boot();
    CHECK(before <= started && started <= after && stat_field(getpid(), 22) < started);
    CHECK(stat_field(1, 22) <= stat_field(getpid(), 22) && kill(child, SIGKILL) == 0);

    long seconds, hundredths;
    CHECK(fscanf(fopen("/proc/uptime", "r"), "%ld.%ld", &seconds, &hundredths) == 2);
    CHECK(after <= 100 * seconds + hundredths && 100 * seconds + hundredths <= ticks_since_boot());

    long earliest = time(NULL) - ticks_since_boot() / 100 - 2, boot = sum_of_lines("/proc/stat", "btime");
    long uptime = ticks_since_boot() / 100;
    CHECK(earliest <= boot && boot <= time(NULL) - uptime + 2);
}

CASE(proc_shows_init_and_zombies) {
    CHECK(stat_field(1, 4) == 0 && getpgid(1) >= 0 && file_has("/proc/1/status", "\nThreads:"));
    CHECK(file_has("/proc/self/cgroup", ":/"));

    char path[32], target[8];
    pid_t child = fork();
    if (child == 0) _exit(prctl(PR_SET_NAME, "ended") + 3);
    CHECK(waitid(P_PID, child, NULL, WEXITED | WNOWAIT) == 0);

    sprintf(path, "/proc/%d/status", child);
    CHECK(file_has(path, "Name:\tended\n") && file_has(path, "\nUid:") && file_has(path, "\nThreads:\t1\n"));
    CHECK(!file_has(path, "VmRSS") && stat_field(child, 24) == 0 && stat_field(child, 22) >= stat_field(getpid(), 22));
    CHECK(getpriority(PRIO_PROCESS, child) == getpriority(PRIO_PROCESS, 0));
    sprintf(path, "/proc/%d/exe", child);
    FAILS(readlink(path, target, sizeof target), ENOENT);
}

CASE(proc_follows_memory_and_waits) {
    long pages = stat_field(getpid(), 24), bytes = stat_field(getpid(), 23);
    memset(mmap(NULL, 8 << 20, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0), 1, 8 << 20);
    CHECK(stat_field(getpid(), 24) > pages + 1024 && stat_field(getpid(), 23) >= bytes + (8 << 20));
    CHECK(sum_of_lines("/proc/self/smaps", "Rss:") >= 8192 && sum_of_lines("/proc/self/smaps_rollup", "Rss:") >= 8192);
    CHECK(sum_of_lines("/proc/self/status", "VmHWM:") > 4096);

    int fd = open("mapped-file", O_RDWR | O_CREAT, 0666);
    CHECK(ftruncate(fd, 4096) == 0 && mmap(NULL, 4096, PROT_READ, MAP_PRIVATE, fd, 0) != MAP_FAILED);
    CHECK(file_has("/proc/self/maps", "/mapped-file\n"));

    long switches = sum_of_lines("/proc/self/status", "voluntary_ctxt_switches:");
    while (sum_of_lines("/proc/self/status", "voluntary_ctxt_switches:") == switches) CHECK(usleep(1000) == 0 && counter++ < 100);
}

CASE(limits_read_back_and_apply) {
    int fd = creat("file", 0666);
    drop_privileges();
    handle(SIGXFSZ, 0);
    CHECK(setrlimit(RLIMIT_FSIZE, &(struct rlimit){10, 20}) == 0 && file_has("/proc/self/limits", "Max file size             10  "));
    CHECK(write(fd, "longer than ten", 15) == 10 && counter == 0);
    FAILS(write(fd, "x", 1), EFBIG);
    FAILS(ftruncate(fd, 11), EFBIG);
    CHECK(counter == 2 && ftruncate(fd, 5) == 0);

    struct rlimit limit;
    pid_t child = fork();
    if (child == 0) _exit(pause());
    CHECK(prlimit(child, RLIMIT_FSIZE, &(struct rlimit){5, 5}, &limit) == 0 && limit.rlim_cur == 10 && limit.rlim_max == 20);
    CHECK(prlimit(child, RLIMIT_FSIZE, NULL, &limit) == 0 && limit.rlim_max == 5 && kill(child, SIGKILL) == 0);
    FAILS(prlimit(INT_MAX, RLIMIT_FSIZE, NULL, &limit), ESRCH);

    CHECK(setrlimit(RLIMIT_NPROC, &(struct rlimit){1, 1}) == 0);
    FAILS(fork(), EAGAIN);
}

CASE(priorities_and_options_read_back) {
    enum { PROCESS = 1, GROUP = 2, BEST_EFFORT = 2 << 13, IDLE = 3 << 13 };
    drop_privileges();
    CHECK(setpgid(0, 0) == 0 && syscall(SYS_ioprio_set, PROCESS, 0, BEST_EFFORT | 7) == 0);
    CHECK(syscall(SYS_ioprio_get, PROCESS, getpid()) == (BEST_EFFORT | 7));
    CHECK(syscall(SYS_ioprio_set, GROUP, 0, IDLE) == 0 && syscall(SYS_ioprio_get, GROUP, 0) == IDLE);
    FAILS(syscall(SYS_ioprio_set, PROCESS, 0, 1 << 13), EPERM);
    FAILS(syscall(SYS_ioprio_get, 0, 0), EINVAL);
    FAILS(syscall(SYS_ioprio_get, PROCESS, INT_MAX), ESRCH);

    CHECK(setpriority(PRIO_PGRP, 0, 19) == 0 && getpriority(PRIO_PGRP, 0) == 19);
    CHECK(sched_setscheduler(0, SCHED_BATCH | SCHED_RESET_ON_FORK, &(struct sched_param){0}) == 0);
    pid_t child = fork();
    if (child == 0) _exit(syscall(SYS_ioprio_get, PROCESS, 0) != IDLE || sched_getscheduler(0) != SCHED_BATCH);
    CHECK(status_of(child) == 0);

    CHECK(prctl(PR_SET_DUMPABLE, 0) == 0 && prctl(PR_GET_DUMPABLE) == 0);
    CHECK(prctl(PR_SET_TIMERSLACK, 1234) == 0 && prctl(PR_GET_TIMERSLACK) == 1234);
}

CASE(flags_have_their_effect_or_fail) {
    int fd = creat("file", 0666), unknown = 1 << 27;
    CHECK(write(fd, "x", 1) == 1 && futimens(fd, (struct timespec[]){{1, 0}, {2, 0}}) == 0);
    CHECK(reads(open("file", O_RDONLY | O_NOATIME), "x") && stat_of("file").st_atime == 1);
    FAILS(write(open("/dev/full", O_WRONLY), "x", 1), ENOSPC);

    CHECK(symlink("/bin/sh", "link") == 0);
    FAILS(syscall(SYS_execveat, AT_FDCWD, "link", (char *[]){"sh", NULL}, environ, AT_SYMLINK_NOFOLLOW), ELOOP);
    FAILS(linkat(AT_FDCWD, "file", AT_FDCWD, "other", unknown), EINVAL);
    FAILS(fchownat(AT_FDCWD, "file", -1, -1, unknown), EINVAL);
    FAILS(syscall(SYS_getrandom, &fd, 1, unknown), EINVAL);
    FAILS(waitpid(-1, NULL, unknown), EINVAL);
    FAILS(memfd_create("name", 1 << 10), EINVAL);
}

// The directory is on the host, where the simulation refuses every change.
CASE(missing_directory_is_the_first_error) {
    const char *path = "/usr/no-such-directory/name";
    struct sockaddr_un address = {AF_UNIX};
    strcpy(address.sun_path, path);
    CHECK(close(creat("file", 0666)) == 0);

    FAILS(creat(path, 0666), ENOENT);
    FAILS(creat("/usr/no-such-directory/name/", 0666), ENOENT);
    FAILS(creat("/dev/no-such-directory/name", 0666), ENOENT);
    FAILS(open(path, O_TMPFILE | O_RDWR, 0666), ENOENT);
    FAILS(mkdir(path, 0777), ENOENT);
    FAILS(mkfifo(path, 0666), ENOENT);
    FAILS(mknod(path, S_IFCHR, 1), ENOENT);
    FAILS(symlink("file", path), ENOENT);
    FAILS(link("file", path), ENOENT);
    FAILS(rename("file", path), ENOENT);
    FAILS(bind(socket(AF_UNIX, SOCK_STREAM, 0), (struct sockaddr *)&address, sizeof address), ENOENT);
    FAILS(unlink(path), ENOENT);
    FAILS(chmod(path, 0666), ENOENT);
    FAILS(truncate(path, 0), ENOENT);

    FAILS(setxattr(path, "user.name", "", 0, 0), ENOENT);
    FAILS(getxattr(path, "user.name", NULL, 0), ENOENT);
    FAILS(lgetxattr(path, "user.name", NULL, 0), ENOENT);
    FAILS(listxattr(path, NULL, 0), ENOENT);
    FAILS(llistxattr(path, NULL, 0), ENOENT);
    FAILS(removexattr(path, "user.name"), ENOENT);
    FAILS(lremovexattr(path, "user.name"), ENOENT);
    FAILS(fgetxattr(-1, "user.name", NULL, 0), EBADF);
    FAILS(flistxattr(-1, NULL, 0), EBADF);
    FAILS(fremovexattr(-1, "user.name"), EBADF);

    FAILS(mkdir("/bin/sh/name", 0777), ENOTDIR);
    FAILS(rename("file", "/bin/sh/name"), ENOTDIR);
    FAILS(mkdir("/usr", 0777), EEXIST);
    FAILS(truncate("/usr", 0), EISDIR);
}

CASE(harmless_probes) {
    FAILS(syscall(SYS_io_uring_setup, 1, NULL), ENOSYS);
    FAILS(open("/proc/version_signature", O_RDONLY), ENOENT);
}

CASE(options_without_effect) {
    CHECK(setrlimit(RLIMIT_AS, &(struct rlimit){1L << 40, RLIM_INFINITY}) == 0);
    CHECK(file_has("/proc/self/limits", "Max address space         1099511627776        unlimited  "));
    FAILS(ioctl(open_pair().master, TIOCPKT, &(int){1}), ENOTTY);
}
