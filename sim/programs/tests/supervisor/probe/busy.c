// Loops that keep making calls.

static volatile sig_atomic_t has_fired;

static void note_alarm(int number) {
    has_fired = 1;
}

static void pass_byte(int from, int to) {
    char byte = 'x';
    CHECK(write(to, &byte, 1) == 1 && read(from, &byte, 1) == 1);
}

// Prints the number of rounds that fit before a timer of 0.2 s. Each has two calls.
CASE(busy_until_a_timer) {
    int ends[2];
    long rounds = 0;
    CHECK(pipe(ends) == 0 && signal(SIGALRM, note_alarm) != SIG_ERR);
    for (ualarm(200000, 0); !has_fired; rounds++) pass_byte(ends[0], ends[1]);
    printf("%ld\n", rounds);
}

// The same for two processes that wait for each other, and a clock. Each round has four calls.
CASE(busy_pair_until_a_time) {
    int ends[2];
    char byte;
    long rounds = 0;
    CHECK(socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0);
    if (fork() == 0) {
        for (close(ends[0]); read(ends[1], &byte, 1) == 1;) CHECK(write(ends[1], &byte, 1) == 1);
        _exit(0);
    }

    for (long end = monotonic_ns() + 150000000; monotonic_ns() < end; rounds++) pass_byte(ends[0], ends[0]);
    printf("%ld\n", rounds);
}

// Prints the milliseconds of 16,000 calls: in a loop with a distant timeout, on many descriptors with a near one, and between waits.
CASE(busy_with_a_timeout) {
    int ends[64][2];
    for (int index = 0; index < 64; index++) CHECK(pipe(ends[index]) == 0);

    for (int kind = 0; kind < 3; kind++) {
        alarm(kind == 0 ? 5 : 1);
        long start = monotonic_ns();
        for (int round = 0; round < 8000; round++) {
            int *pair = ends[kind == 1 ? round % 64 : 0];
            pass_byte(pair[0], pair[1]);
            if (kind == 2 && round % 2000 == 0) usleep(1);
        }
        printf("%ld\n", (monotonic_ns() - start) / 1000000);
    }
}
