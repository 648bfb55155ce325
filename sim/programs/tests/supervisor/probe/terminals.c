// Pseudo-terminals, and job control. Linux passes input on in a kernel thread, so only a call that waits or finds nothing sees its effect.

#include <termios.h>

struct pair {
    int master, slave;
};

static struct pair open_pair(void) {
    int master = posix_openpt(O_RDWR | O_NOCTTY);
    CHECK(master >= 0 && grantpt(master) == 0 && unlockpt(master) == 0);
    int slave = open(ptsname(master), O_RDWR | O_NOCTTY);
    CHECK(slave >= 0);
    return (struct pair){master, slave};
}

static void type_text(int fd, const char *text) {
    CHECK(write(fd, text, strlen(text)) == (ssize_t)strlen(text));
}

// Returns whether this text comes next, in any number of reads.
static int shows(int fd, const char *text) {
    for (char byte; *text; text++) {
        if (read(fd, &byte, 1) != 1 || byte != *text) return 0;
    }
    return 1;
}

static void set_local_mode(int fd, tcflag_t on, tcflag_t off, int minimum, int time) {
    struct termios settings;
    CHECK(tcgetattr(fd, &settings) == 0);
    settings.c_lflag = (settings.c_lflag | on) & ~off;
    settings.c_cc[VMIN] = minimum;
    settings.c_cc[VTIME] = time;
    CHECK(tcsetattr(fd, TCSANOW, &settings) == 0);
}

static int change_of(pid_t child) {
    int status;
    CHECK(waitpid(child, &status, WUNTRACED | WCONTINUED) == child);
    return status;
}

static int has_stopped_by(pid_t child, int number) {
    int status;
    return waitpid(child, &status, WUNTRACED) == child && WIFSTOPPED(status) && WSTOPSIG(status) == number;
}

// Forks the leader of a new session that the pair controls. Returns zero in that, once it is ready.
static pid_t fork_leader(struct pair pair) {
    int ready[2];
    CHECK(pipe(ready) == 0);
    pid_t child = fork();
    if (child == 0) {
        // A test runner may have been started with these ignored.
        int numbers[] = {SIGHUP, SIGINT, SIGQUIT, SIGTSTP, SIGTTIN, SIGTTOU};
        for (int index = 0; index < 6; index++) signal(numbers[index], SIG_DFL);
        CHECK(setsid() > 0 && ioctl(pair.slave, TIOCSCTTY, 0) == 0 && close(pair.master) == 0);
    }
    CHECK(close(ready[1]) == 0 && reads(ready[0], "") && close(ready[0]) == 0);
    return child;
}

// Forks a process in a group of its own.
static pid_t fork_job(void) {
    pid_t child = fork();
    CHECK(setpgid(child, 0) == 0);
    return child;
}

CASE(terminal_has_a_name_and_two_ends) {
    int locked = posix_openpt(O_RDWR | O_NOCTTY), count, ends[2];
    FAILS(open(ptsname(locked), O_RDWR | O_NOCTTY), EIO);
    CHECK(pipe(ends) == 0);
    FAILS(tcflush(ends[0], TCIFLUSH), ENOTTY);

    struct pair pair = open_pair();
    CHECK(isatty(pair.master) && strcmp(ttyname(pair.slave), ptsname(pair.master)) == 0);
    FAILS(lseek(pair.slave, 0, SEEK_SET), ESPIPE);
    FAILS(fsync(pair.slave), EINVAL);
    FAILS(tcgetpgrp(pair.slave), ENOTTY);

    struct termios settings;
    CHECK(tcgetattr(pair.slave, &settings) == 0 && cfgetospeed(&settings) == B38400 && settings.c_cc[VINTR] == 3);
    CHECK(cfsetspeed(&settings, B115200) == 0 && tcsetattr(pair.master, TCSADRAIN, &settings) == 0);
    CHECK(tcgetattr(pair.slave, &settings) == 0 && cfgetispeed(&settings) == B115200);

    type_text(pair.master, "one\rtwo\nrest");
    CHECK(shows(pair.master, "one\r\ntwo\r\nrest") && reads(pair.slave, "one\n"));
    CHECK(ioctl(pair.slave, FIONREAD, &count) == 0 && count == 4);
    CHECK(tcflush(pair.slave, TCIFLUSH) == 0 && events_of(pair.slave, POLLIN | POLLOUT, 0) == POLLOUT);

    // The master gets the last output before the error.
    type_text(pair.slave, "bye\n");
    CHECK(tcdrain(pair.slave) == 0 && close(pair.slave) == 0 && shows(pair.master, "bye\r\n"));
    FAILS(read(pair.master, &count, 1), EIO);
    CHECK(events_of(pair.master, POLLIN, 0) == POLLHUP);

    pair.slave = ioctl(pair.master, TIOCGPTPEER, O_RDWR | O_NOCTTY);
    CHECK(events_of(pair.master, POLLIN, 0) == 0 && close(pair.master) == 0);
    CHECK(reads(pair.slave, "") && events_of(pair.slave, POLLIN, 0) == (POLLIN | POLLERR | POLLHUP));
    FAILS(write(pair.slave, "x", 1), EIO);
    FAILS(tcgetattr(pair.slave, &settings), EIO);
}

CASE(terminal_read_follows_its_minimum_and_time) {
    struct pair pair = open_pair();
    set_local_mode(pair.slave, 0, ICANON, 0, 0);
    CHECK(reads(pair.slave, ""));
    set_local_mode(pair.slave, 0, 0, 0, 1);
    CHECK(reads(pair.slave, ""));

    set_local_mode(pair.slave, 0, 0, 3, 1);
    type_text(pair.master, "a");
    CHECK(reads(pair.slave, "a"));

    set_local_mode(pair.slave, 0, 0, 3, 0);
    type_text(pair.master, "b");
    CHECK(shows(pair.master, "ab") && events_of(pair.slave, POLLIN, 0) == 0);
    if (fork() == 0) _exit(usleep(2000) || write(pair.master, "cd", 2) != 2);
    CHECK(reads(pair.slave, "bcd"));
}

CASE(terminal_bounds_its_buffers) {
    static char text[6000];
    struct pair pair = open_pair();
    set_local_mode(pair.slave, 0, ECHO, 1, 0);
    memset(text, 'x', sizeof text);
    CHECK(write(pair.master, text, sizeof text) == sizeof text && write(pair.master, "\n", 1) == 1);
    CHECK(read(pair.slave, text, sizeof text) == 4096 && text[4095] == '\n');

    // Outside canonical mode nothing is lost, in either direction.
    set_local_mode(pair.slave, 0, ICANON, 1, 0);
    memset(text, 'x', sizeof text);
    for (int turn = 0; turn < 2; turn++) {
        int from = turn ? pair.master : pair.slave, to = turn ? pair.slave : pair.master;
        long sent = 0, count;
        CHECK(fcntl(from, F_SETFL, O_NONBLOCK) == 0);
        while ((count = write(from, text, sizeof text)) > 0) sent += count;
        CHECK(errno == EAGAIN && fcntl(from, F_SETFL, 0) == 0);
        for (; sent > 0; sent -= count) CHECK((count = read(to, text, sizeof text)) > 0);
    }

    CHECK(fcntl(pair.slave, F_SETFL, O_NONBLOCK) == 0 && tcflow(pair.slave, TCOOFF) == 0);
    FAILS(write(pair.slave, "x", 1), EAGAIN);
    CHECK(tcflow(pair.slave, TCOON) == 0 && write(pair.slave, "x", 1) == 1);
}

CASE(terminal_signals_its_foreground) {
    struct pair pair = open_pair();
    pid_t leader = fork_leader(pair);
    if (leader == 0) {
        sigset_t set = block(SIGWINCH);
        struct winsize size;
        int own = open("/dev/tty", O_RDWR);
        CHECK(tcgetpgrp(own) == getpid() && tcgetsid(own) == getpid());
        type_text(own, "ready");
        CHECK(sigwaitinfo(&set, NULL) == SIGWINCH && ioctl(own, TIOCGWINSZ, &size) == 0 && size.ws_col == 80);
        type_text(own, "sized");
        for (;;) pause();
    }
    CHECK(shows(pair.master, "ready") && tcgetpgrp(pair.master) == leader);
    CHECK(ioctl(pair.master, TIOCSWINSZ, &(struct winsize){24, 80}) == 0 && shows(pair.master, "sized"));

    // Its group is orphaned, so the first key does not stop it.
    type_text(pair.master, "\x1a");
    CHECK(shows(pair.master, "^Z"));
    type_text(pair.master, "\x03");
    CHECK(change_of(leader) == SIGINT && tcgetpgrp(pair.master) == 0);

    // A leader also gets a terminal by opening it, and can give it up.
    if ((leader = fork()) == 0) {
        CHECK(setsid() > 0 && signal(SIGHUP, count_signal) != SIG_ERR);
        FAILS(open("/dev/tty", O_RDWR), ENXIO);
        CHECK(tcgetsid(open(ptsname(pair.master), O_RDWR)) == getpid());
        CHECK(ioctl(pair.slave, TIOCNOTTY) == 0 && counter == 1);
        FAILS(open("/dev/tty", O_RDWR), ENXIO);
        _exit(0);
    }
    CHECK(status_of(leader) == 0);

    if ((leader = fork_leader(pair)) == 0) _exit(pause());
    CHECK(close(pair.master) == 0 && status_of(leader) == SIGHUP);
}

CASE(terminal_stops_its_background) {
    struct pair pair = open_pair();
    CHECK(prctl(PR_SET_CHILD_SUBREAPER, 1) == 0);
    pid_t leader = fork_leader(pair);
    if (leader == 0) {
        pid_t job = fork_job();
        if (job == 0) {
            CHECK(reads(pair.slave, "line\n"));
            type_text(pair.slave, "read");
            for (;;) pause();
        }
        CHECK(has_stopped_by(job, SIGTTIN) && tcsetpgrp(pair.slave, job) == 0 && kill(-job, SIGCONT) == 0);
        CHECK(has_stopped_by(job, SIGTSTP) && kill(job, SIGKILL) == 0 && status_of(job) == SIGKILL);

        // The leader is now in the background, and nobody could continue it.
        FAILS(read(pair.slave, &job, 1), EIO);
        block(SIGTTOU);
        CHECK(tcsetpgrp(pair.slave, getpid()) == 0);
        FAILS(tcsetpgrp(pair.slave, getpgid(getppid())), EPERM);
        set_local_mode(pair.slave, TOSTOP, 0, 1, 0);

        if ((job = fork_job()) == 0) {
            sigset_t set = block(SIGTTOU);
            type_text(pair.slave, "allowed");
            _exit(sigprocmask(SIG_UNBLOCK, &set, NULL) || write(pair.slave, "x", 1));
        }
        _exit(!has_stopped_by(job, SIGTTOU));
    }

    type_text(pair.master, "line\n");
    CHECK(shows(pair.master, "line\r\nread"));
    type_text(pair.master, "\x1a");
    CHECK(shows(pair.master, "^Zallowed") && status_of(leader) == 0);

    // The stopped job has lost its shell.
    int status;
    CHECK(wait(&status) > 0 && status == SIGHUP);
}

CASE(signals_stop_and_continue_a_process) {
    int ends[2];
    char path[32];
    siginfo_t info;
    sigset_t set = block(SIGCHLD);
    CHECK(pipe(ends) == 0);
    pid_t child = fork();
    if (child == 0) {
        struct epoll_event event;
        pthread_t thread = start_thread(read_late_text, ends[0], 0);
        int epoll = epoll_create1(0);
        CHECK(raise(SIGSTOP) == 0 && pthread_join(thread, NULL) == 0 && write(ends[1], "x", 1) == 1);
        FAILS(epoll_wait(epoll, &event, 1, -1), EINTR);
        CHECK(raise(SIGSTOP) == 0);
        _exit(1);
    }

    CHECK(sigwaitinfo(&set, &info) == SIGCHLD && info.si_code == CLD_STOPPED && info.si_status == SIGSTOP);
    CHECK(waitpid(child, NULL, WNOHANG) == 0 && waitid(P_PID, child, &info, WSTOPPED | WNOWAIT) == 0);
    CHECK(has_stopped_by(child, SIGSTOP) && waitpid(child, NULL, WNOHANG | WUNTRACED) == 0);
    sprintf(path, "/proc/%d/stat", child);
    CHECK(file_has(path, ") T "));

    // Its other thread has stopped too.
    CHECK(write(ends[1], "late", 4) == 4 && usleep(2000) == 0 && events_of(ends[0], POLLIN, 0) == POLLIN);
    CHECK(kill(child, SIGCONT) == 0 && WIFCONTINUED(change_of(child)));
    for (int count = 0; count != 1; usleep(1000)) CHECK(ioctl(ends[0], FIONREAD, &count) == 0);
    while (!file_has(path, ") S ")) usleep(1000);

    CHECK(kill(child, SIGSTOP) == 0 && has_stopped_by(child, SIGSTOP));
    CHECK(kill(child, SIGCONT) == 0 && has_stopped_by(child, SIGSTOP));

    // Only SIGKILL ends it without SIGCONT.
    CHECK(kill(child, SIGTERM) == 0 && usleep(2000) == 0 && waitpid(child, NULL, WNOHANG) == 0);
    CHECK(kill(child, SIGCONT) == 0 && status_of(child) == SIGTERM);
    FAILS(waitid(P_ALL, 0, &info, WNOHANG), EINVAL);

    // Each of the two kinds of signal discards the other.
    block(SIGCONT);
    block(SIGTSTP);
    CHECK(raise(SIGTSTP) == 0 && raise(SIGCONT) == 0 && sigpending(&set) == 0 && !sigismember(&set, SIGTSTP));
    CHECK(raise(SIGTSTP) == 0 && sigpending(&set) == 0 && !sigismember(&set, SIGCONT));
}

// Prints all that waits at an end. `joins` hides the bounds of the reads, which for the master depend on timing.
static void print_waiting(const char *name, int fd, int limit, int joins) {
    unsigned char bytes[64];
    printf(" %s", name);
    for (int count; (count = read(fd, bytes, limit)) >= 0;) {
        for (int index = 0; index < count; index++) printf(" %02x", bytes[index]);
        if (!joins) printf(" |");
    }
    CHECK(errno == EAGAIN);
}

static void toggle_random_flag(int fd) {
    static const tcflag_t input[] = {ICRNL, INLCR, IGNCR, ISTRIP, IUCLC, IUTF8};
    static const tcflag_t output[] = {OPOST, ONLCR, OCRNL, ONOCR, ONLRET, OLCUC, XTABS};
    static const tcflag_t local[] = {ICANON, ECHO, ECHOE, ECHOK, ECHOKE, ECHONL, ECHOCTL, IEXTEN, ISIG, NOFLSH};

    struct termios settings;
    CHECK(tcgetattr(fd, &settings) == 0);
    int choice = rand() % 23;
    if (choice < 6) settings.c_iflag ^= input[choice];
    else if (choice < 13) settings.c_oflag ^= output[choice - 6];
    else settings.c_lflag ^= local[choice - 13];
    settings.c_cc[VEOL] = ';';
    CHECK(tcsetattr(fd, TCSANOW, &settings) == 0);
}

// Prints what random keys, output and settings bring about. A test compares that with the real kernel.
CASE(terminal_sequences) {
    static const char keys[] = "aaBB_ .;\t\t\r\n\x7f\x7f\x7f\x15\x17\x17\x16\x12\x04\x03\x01\b\xc3\xa9";
    for (int seed = 0; seed < atoi(getenv("SEQUENCES")); seed++) {
        struct pair pair = open_pair();
        CHECK(fcntl(pair.master, F_SETFL, O_NONBLOCK) == 0 && fcntl(pair.slave, F_SETFL, O_NONBLOCK) == 0);
        srand(seed + 1);

        for (int step = 0; step < 60; step++) {
            int choice = rand() % 10;
            unsigned char key = keys[rand() % (sizeof keys - 1)];
            printf("%d.%d: %d %02x", seed, step, choice, key);
            if (choice == 0 || step < seed % 8) toggle_random_flag(pair.slave);
            else CHECK(write(choice == 1 ? pair.slave : pair.master, &key, 1) == 1);

            print_waiting("slave", pair.slave, 1 + rand() % 4, 0);
            print_waiting("master", pair.master, 64, 1);
            puts("");
        }
        CHECK(close(pair.master) == 0 && close(pair.slave) == 0);
    }
}
