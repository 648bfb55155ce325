// The calls that wait for events.


static int watch_events(int set, int operation, int fd, unsigned events) {
    struct epoll_event event = {events, {.fd = fd}};
    return epoll_ctl(set, operation, fd, &event);
}

CASE(half_close_is_an_edge) {
    int ends[2];
    int set = epoll_create1(0);
    struct epoll_event found;
    CHECK(socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0);
    CHECK(watch_events(set, EPOLL_CTL_ADD, ends[0], EPOLLIN | EPOLLET) == 0);
    CHECK(write(ends[1], "x", 1) == 1 && epoll_wait(set, &found, 1, 0) == 1 && reads(ends[0], "x"));

    CHECK(shutdown(ends[1], SHUT_WR) == 0);
    CHECK(epoll_wait(set, &found, 1, 0) == 1);
    CHECK(epoll_wait(set, &found, 1, 0) == 0);
}

CASE(epoll_checks_its_arguments) {
    FAILS(syscall(SYS_epoll_create, 0), EINVAL);
    FAILS(epoll_create1(O_NONBLOCK), EINVAL);

    int sets[6];
    for (int index = 0; index < 6; index++) sets[index] = syscall(SYS_epoll_create, 1);
    for (int index = 0; index < 4; index++) CHECK(watch_events(sets[index + 1], EPOLL_CTL_ADD, sets[index], EPOLLIN) == 0);
    FAILS(watch_events(sets[0], EPOLL_CTL_ADD, sets[1], EPOLLIN), ELOOP);

    int counter = eventfd(0, 0);
    FAILS(eventfd_write(counter, -1), EINVAL);
    FAILS(watch_events(sets[5], EPOLL_CTL_ADD, counter, EPOLLEXCLUSIVE | EPOLLONESHOT), EINVAL);
    CHECK(watch_events(sets[5], EPOLL_CTL_ADD, counter, EPOLLEXCLUSIVE | EPOLLIN) == 0);
    FAILS(watch_events(sets[5], EPOLL_CTL_MOD, counter, EPOLLIN), EINVAL);
}

CASE(every_wait_times_out) {
    uint64_t mask = 0;
    int set = epoll_create1(0);
    struct epoll_event found;
    CHECK(syscall(SYS_epoll_wait, set, &found, 1, 1) == 0);
    CHECK(syscall(SYS_epoll_pwait, set, &found, 1, 1, &mask, sizeof mask) == 0);
    FAILS(syscall(SYS_epoll_pwait, set, &found, 1, 1, &mask, 1L), EINVAL);

    struct pollfd entry = {set, POLLIN, POLLIN};
    struct timespec nanos = {0, 1000000};
    CHECK(syscall(SYS_poll, &entry, 1L, 1) == 0 && entry.revents == 0);
    CHECK(syscall(SYS_ppoll, &entry, 1L, &nanos, &mask, sizeof mask) == 0 && nanos.tv_nsec == 0);

    struct timeval micros = {0, 1000};
    nanos.tv_nsec = 1000000;
    CHECK(syscall(SYS_select, 0, NULL, NULL, NULL, &micros) == 0 && micros.tv_usec == 0);
    CHECK(syscall(SYS_pselect6, 0, NULL, NULL, NULL, &nanos, NULL) == 0 && nanos.tv_nsec == 0);
}

CASE(missing_effects) {
    int fd = tcp_with(SO_RCVLOWAT, 10);
    struct linger linger = {1, 5};
    CHECK(setsockopt(fd, SOL_SOCKET, SO_LINGER, &linger, sizeof linger) == 0);
    CHECK(set_option(fd, IPPROTO_TCP, TCP_CORK, 1) == 0);
    CHECK(set_option(fd, IPPROTO_TCP, TCP_DEFER_ACCEPT, 1) == 0);
    CHECK(set_option(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, 1) == 0);
    CHECK(fcntl(fd, F_SETOWN, getpid()) == 0);
    CHECK(send(socket(AF_UNIX, SOCK_STREAM, 0), "!", 1, MSG_OOB | MSG_NOSIGNAL) == -1);
}
