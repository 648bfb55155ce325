// Cycles of processes that wait for each other's locks.

static int lock_byte(int fd, int command, short kind, int offset) {
    struct flock range = {.l_type = kind, .l_start = offset, .l_len = 1};
    return fcntl(fd, command, &range);
}

// A waiter writes to this pipe when it holds its byte, and when a signal has ended its wait.
static int waiter_steps[2];

// Starts a process that holds one byte and waits for another. It exits with the error of that wait.
static pid_t start_waiter(int fd, int held, int wanted) {
    CHECK(pipe(waiter_steps) == 0);
    pid_t child = fork();
    if (child == 0) {
        CHECK(lock_byte(fd, F_SETLK, F_WRLCK, held) == 0 && write(waiter_steps[1], "x", 1) == 1);
        if (lock_byte(fd, F_SETLKW, F_WRLCK, wanted) == 0) _exit(0);

        // After a signal it keeps its byte for a while, without waiting for the other.
        int error = errno;
        if (error == EINTR) CHECK(write(waiter_steps[1], "x", 1) == 1 && usleep(20000) == 0);
        _exit(error);
    }

    char path[32];
    sprintf(path, "/proc/%d/stat", child);
    CHECK(reads(waiter_steps[0], "x"));
    while (!file_has(path, ") S ")) usleep(1000);
    return child;
}

CASE(deadlock_of_locks_is_an_error) {
    int fd = open("a", O_RDWR | O_CREAT, 0666);
    CHECK(lock_byte(fd, F_SETLK, F_WRLCK, 0) == 0);
    pid_t first = start_waiter(fd, 1, 0), second = start_waiter(fd, 2, 1);

    // The request that would close the cycle fails, and the others go on waiting.
    FAILS(lock_byte(fd, F_SETLKW, F_WRLCK, 1), EDEADLK);
    FAILS(lock_byte(fd, F_SETLKW, F_RDLCK, 2), EDEADLK);
    FAILS(lock_byte(fd, F_SETLK, F_WRLCK, 1), EAGAIN);

    // A wait that is about to end is not a part of a cycle.
    CHECK(lock_byte(fd, F_SETLK, F_UNLCK, 0) == 0 && lock_byte(fd, F_SETLKW, F_WRLCK, 2) == 0);
    CHECK(status_of(first) == 0 && status_of(second) == 0);
}

CASE(longest_cycle_of_locks_is_found) {
    int fd = open("a", O_RDWR | O_CREAT, 0666);
    CHECK(lock_byte(fd, F_SETLK, F_WRLCK, 0) == 0);
    for (int held = 1; held < 12; held++) start_waiter(fd, held, held - 1);
    FAILS(lock_byte(fd, F_SETLKW, F_WRLCK, 11), EDEADLK);
}

static void *release_later(void *fd) {
    CHECK(usleep(20000) == 0 && lock_byte((long)fd, F_SETLK, F_UNLCK, 0) == 0);
    return NULL;
}

CASE(other_waits_for_locks_are_not_deadlocks) {
    long fd = open("a", O_RDWR | O_CREAT, 0666);
    handle(SIGUSR1, 0);
    CHECK(lock_byte(fd, F_SETLK, F_WRLCK, 0) == 0);

    // A wait that a signal has ended leaves no trace.
    pid_t child = start_waiter(fd, 1, 0);
    FAILS(lock_byte(fd, F_SETLKW, F_WRLCK, 1), EDEADLK);
    CHECK(kill(child, SIGUSR1) == 0 && reads(waiter_steps[0], "x"));
    CHECK(lock_byte(fd, F_SETLKW, F_WRLCK, 1) == 0 && WEXITSTATUS(status_of(child)) == EINTR);

    // Linux does not search on behalf of a description.
    pthread_t thread;
    child = start_waiter(fd, 2, 0);
    CHECK(pthread_create(&thread, NULL, release_later, (void *)fd) == 0);
    CHECK(lock_byte(fd, F_OFD_SETLKW, F_WRLCK, 2) == 0 && status_of(child) == 0);
}
