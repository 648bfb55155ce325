// Descriptors of processes, and the adoption of orphans.

#include <sched.h>

// Older C libraries do not name P_PIDFD.
enum { BY_PIDFD = 3 };

static int open_pidfd(pid_t process, int flags) {
    return syscall(SYS_pidfd_open, process, flags);
}

static int signal_pidfd(int fd, int number, siginfo_t *info) {
    return syscall(SYS_pidfd_send_signal, fd, number, info, 0);
}

static int wait_for_pidfd(int fd, siginfo_t *info, int flags) {
    return waitid((idtype_t)BY_PIDFD, fd, info, WEXITED | flags);
}

static pid_t start_idle_child(void) {
    pid_t child = fork();
    if (child == 0) _exit(pause());
    return child;
}

CASE(pidfd_follows_a_process) {
    siginfo_t info;
    pid_t child = start_idle_child();
    int fd = open_pidfd(child, 0), nonblocking = open_pidfd(child, O_NONBLOCK);
    CHECK(fcntl(fd, F_GETFD) == FD_CLOEXEC && events_of(fd, POLLIN | POLLOUT, 0) == 0);
    CHECK(wait_for_pidfd(fd, &info, WNOHANG) == 0 && info.si_pid == 0);
    CHECK(wait_for_pidfd(nonblocking, &info, WNOHANG) == 0);
    FAILS(wait_for_pidfd(nonblocking, &info, 0), EAGAIN);
    FAILS(read(fd, &info, sizeof info), EINVAL);

    char path[48], line[32];
    sprintf(path, "/proc/self/fdinfo/%d", fd);
    sprintf(line, "\nPid:\t%d\n", child);
    CHECK(file_has(path, line));

    int epoll = epoll_create1(0);
    struct epoll_event ready = {EPOLLIN};
    CHECK(epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &ready) == 0);
    if (fork() == 0) _exit(usleep(2000) || signal_pidfd(fd, SIGTERM, NULL));
    CHECK(epoll_wait(epoll, &ready, 1, -1) == 1 && ready.events == EPOLLIN);

    // A zombie still exists.
    CHECK(signal_pidfd(fd, 0, NULL) == 0 && events_of(open_pidfd(child, 0), POLLIN, 0) == POLLIN);
    struct rusage usage = {.ru_utime.tv_sec = -1};
    CHECK(syscall(SYS_waitid, BY_PIDFD, fd, &info, WEXITED, &usage) == 0 && usage.ru_utime.tv_sec >= 0);
    CHECK(info.si_pid == child && info.si_code == CLD_KILLED && info.si_status == SIGTERM);

    CHECK(events_of(fd, POLLIN, 0) & POLLIN && file_has(path, "\nPid:\t-1\n"));
    FAILS(signal_pidfd(fd, 0, NULL), ESRCH);
    FAILS(wait_for_pidfd(fd, &info, 0), ECHILD);
    FAILS(open_pidfd(child, 0), ESRCH);
}

CASE(pidfd_checks_its_arguments) {
    int own = open_pidfd(getpid(), 0);
    FAILS(open_pidfd(0, 0), EINVAL);
    FAILS(open_pidfd(-1, 0), EINVAL);
    FAILS(open_pidfd(getpid(), O_APPEND), EINVAL);
    FAILS(wait_for_pidfd(own, NULL, 0), ECHILD);
    FAILS(wait_for_pidfd(1, NULL, 0), EBADF);
    FAILS(wait_for_pidfd(-1, NULL, 0), EINVAL);
    FAILS(signal_pidfd(1, 0, NULL), EBADF);
    FAILS(signal_pidfd(own, 65, NULL), EINVAL);
    FAILS(syscall(SYS_pidfd_send_signal, own, 0, NULL, 1 << 20), EINVAL);
    CHECK(events_of(open_pidfd(getppid(), 0), POLLIN, 0) == 0);

    sigset_t set;
    siginfo_t sent = {.si_signo = SIGUSR1, .si_code = SI_QUEUE}, received;
    sent.si_value.sival_int = 7;
    sigemptyset(&set);
    sigaddset(&set, SIGUSR1);
    CHECK(sigprocmask(SIG_BLOCK, &set, NULL) == 0);
    FAILS(signal_pidfd(own, SIGUSR2, &sent), EINVAL);
    CHECK(signal_pidfd(own, SIGUSR1, &sent) == 0 && sigwaitinfo(&set, &received) == SIGUSR1);
    CHECK(received.si_value.sival_int == 7);

    // The directory of a process stands for it too.
    CHECK(signal_pidfd(open("/proc/self", O_RDONLY), SIGUSR1, NULL) == 0 && sigwaitinfo(&set, &received) == SIGUSR1);
    CHECK(received.si_code == SI_USER && received.si_pid == getpid());
}

static pid_t clone_with_pidfd(int flags, int *fd) {
    return syscall(SYS_clone, CLONE_PIDFD | flags, NULL, fd, NULL, NULL);
}

CASE(clone_returns_a_pidfd) {
    siginfo_t info;
    int fd, next = dup(1);
    CHECK(close(next) == 0);
    FAILS(clone_with_pidfd(SIGCHLD | CLONE_PARENT_SETTID, &fd), EINVAL);
    FAILS(clone_with_pidfd(SIGCHLD, NULL), EFAULT);
    FAILS(wait(NULL), ECHILD);

    // Only the parent has the descriptor.
    pid_t child = clone_with_pidfd(SIGCHLD, &fd);
    if (child == 0) _exit(fcntl(next, F_GETFD) == -1 ? 7 : 1);
    CHECK(fd == next && fcntl(fd, F_GETFD) == FD_CLOEXEC);
    CHECK(wait_for_pidfd(fd, &info, 0) == 0 && info.si_pid == child && info.si_status == 7);

    // Go tests for pidfds with a child that sends no signal, and that the program's own waits do not see.
    handle(SIGCHLD, 0);
    if (clone_with_pidfd(CLONE_VFORK, &fd) == 0) _exit(0);
    CHECK(events_of(fd, POLLIN, -1) == POLLIN);
    FAILS(wait(NULL), ECHILD);
    CHECK(wait_for_pidfd(fd, &info, __WCLONE) == 0 && counter == 0);
}

// Starts a child that starts a grandchild and ends. The grandchild exits with 7 once its parent is `adopter`.
static void leave_orphan(pid_t adopter) {
    pid_t child = fork();
    if (child == 0) {
        pid_t parent = getpid();
        if (fork() != 0) _exit(0);
        while (getppid() == parent) usleep(1000);
        _exit(getppid() == adopter ? 7 : 1);
    }
    CHECK(status_of(child) == 0);
}

CASE(subreaper_adopts_orphans) {
    int is_subreaper, status;
    pid_t own = getpid();
    CHECK(prctl(PR_GET_CHILD_SUBREAPER, &is_subreaper) == 0 && !is_subreaper);
    CHECK(prctl(PR_SET_CHILD_SUBREAPER, 1) == 0 && prctl(PR_GET_CHILD_SUBREAPER, &is_subreaper) == 0 && is_subreaper);
    leave_orphan(own);
    CHECK(wait(&status) > 0 && WEXITSTATUS(status) == 7);

    // A child does not inherit the role, and the nearest ancestor that has it adopts.
    pid_t child = fork();
    if (child == 0) {
        leave_orphan(own);
        FAILS(wait(NULL), ECHILD);
        CHECK(prctl(PR_SET_CHILD_SUBREAPER, 1) == 0);
        leave_orphan(getpid());
        _exit(wait(&status) < 0 || WEXITSTATUS(status) != 7);
    }
    CHECK(status_of(child) == 0 && wait(&status) > 0 && WEXITSTATUS(status) == 7);

    // It adopts a zombie too, and gets a signal for that, although its own child is still running.
    sigset_t set;
    siginfo_t info;
    sigemptyset(&set);
    sigaddset(&set, SIGCHLD);
    CHECK(sigprocmask(SIG_BLOCK, &set, NULL) == 0);
    if ((child = fork()) == 0) {
        if (fork() != 0) _exit(pause());
        if (fork() == 0) _exit(7);
        _exit(waitid(P_ALL, 0, NULL, WEXITED | WNOWAIT));
    }
    CHECK(sigwaitinfo(&set, &info) == SIGCHLD && info.si_status == 7 && WEXITSTATUS(status_of(info.si_pid)) == 7);
    CHECK(kill(child, SIGKILL) == 0);
}
