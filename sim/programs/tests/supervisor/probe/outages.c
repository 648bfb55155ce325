// Connections whose peer is paused, cut off, or does not read.

static long monotonic_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

CASE(user_timeout_ends_a_blocked_writer) {
    static char bytes[64 << 10];
    int client = new_tcp();
    server_for(client, new_tcp());
    CHECK(set_option(client, IPPROTO_TCP, TCP_USER_TIMEOUT, 300) == 0);

    while (send(client, bytes, sizeof bytes, MSG_NOSIGNAL) > 0) continue;
    CHECK(errno == ETIMEDOUT);
}

// Returns whether the peer's kernel has accepted a connection, and has acknowledged all its bytes.
static int is_acknowledged(int fd) {
    int unacknowledged;
    CHECK(ioctl(fd, TIOCOUTQ, &unacknowledged) == 0);
    return unacknowledged == 0 && events_of(fd, POLLOUT, 0) == POLLOUT;
}

// Two seconds after its start, writes to `echo_server` without and with a user timeout, and connects to it with six and two
// retries. Prints how each of those ends, and after how many seconds.
CASE(attempts_in_an_outage) {
    puts("done");
    usleep(500000);
    int fds[] = {new_tcp(), new_tcp(), new_tcp(), new_tcp()};
    CHECK(set_option(fds[1], IPPROTO_TCP, TCP_USER_TIMEOUT, 5000) == 0);
    CHECK(set_option(fds[3], IPPROTO_TCP, TCP_SYNCNT, 2) == 0);
    for (int index = 0; index < 2; index++) CHECK(connect_at(fds[index], "server") == 0 && reads(fds[index], "!"));
    usleep(1500000);

    long start = monotonic_ms();
    for (int index = 0; index < 2; index++) CHECK(write(fds[index], "x", 1) == 1);
    for (int index = 2; index < 4; index++) {
        CHECK(fcntl(fds[index], F_SETFL, O_NONBLOCK) == 0);
        FAILS(connect_at(fds[index], "server"), EINPROGRESS);
    }

    char results[4][32] = {0};
    for (int open = 4; open > 0;) {
        usleep(300000);
        for (int index = 0; index < 4; index++) {
            if (results[index][0]) continue;
            int error = option_of(fds[index], SOL_SOCKET, SO_ERROR);
            if (!error && !is_acknowledged(fds[index])) continue;

            CHECK(!error || error == ETIMEDOUT);
            sprintf(results[index], "%s %ld", error ? "timeout" : "success", (monotonic_ms() - start) / 1000);
            open--;
        }
    }
    printf("results: %s, %s, %s, %s.\n", results[0], results[1], results[2], results[3]);
}

// Fails if a handshake that a full backlog drops times out within a minute.
CASE(patient_handshake) {
    CHECK(listen(listener_at(new_tcp(), "127.0.0.1"), 0) == 0);
    CHECK(connect_at(new_tcp(), "127.0.0.1") == 0);
    puts("done");

    long start = monotonic_ms();
    FAILS(connect_at(new_tcp(), "127.0.0.1"), ETIMEDOUT);
    CHECK(monotonic_ms() - start > 60000);
}

// Grants a lease of 30 s, and prints whether its holder writes after that.
CASE(lease_server) {
    int listener = listener_at(new_tcp(), "0.0.0.0");
    puts("done");
    int holder = accept(listener, NULL, NULL);
    long start = monotonic_ms();
    CHECK(write(holder, "!", 1) == 1);

    int is_late = reads(holder, "x") && monotonic_ms() - start > 30000;
    printf("results: %s.\n", is_late ? "a late write" : "no late write");
}

// Takes the lease, and writes two seconds later.
CASE(lease_holder) {
    puts("done");
    usleep(500000);
    int fd = new_tcp();
    CHECK(connect_at(fd, "server") == 0 && reads(fd, "!"));

    sleep(2);
    send(fd, "x", 1, MSG_NOSIGNAL);
}
