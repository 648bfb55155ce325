// Sockets, as Linux has them.

static struct addrinfo *address_of(const char *host, const char *port) {
    struct addrinfo *found;
    CHECK(getaddrinfo(host, port, NULL, &found) == 0);
    return found;
}

// Returns a socket that is bound to an address, whose port it updates.
static int bound_to(struct addrinfo *address, int kind) {
    int fd = socket(address->ai_family, kind, 0);
    CHECK(bind(fd, address->ai_addr, address->ai_addrlen) == 0);
    CHECK(getsockname(fd, address->ai_addr, &address->ai_addrlen) == 0);
    return fd;
}

static int connected_to(struct addrinfo *address, int kind) {
    int fd = socket(address->ai_family, kind, 0);
    return connect(fd, address->ai_addr, address->ai_addrlen) == 0 ? fd : -1;
}

static void check_tcp(const char *host) {
    struct addrinfo *address = address_of(host, "0");
    int listener = bound_to(address, SOCK_STREAM);
    FAILS(connected_to(address, SOCK_STREAM), ECONNREFUSED);
    CHECK(listen(listener, 8) == 0);
    FAILS(bind(socket(address->ai_family, SOCK_STREAM, 0), address->ai_addr, address->ai_addrlen), EADDRINUSE);

    struct sockaddr_storage seen = {0}, own = {0};
    socklen_t length = sizeof seen;
    int client = connected_to(address, SOCK_STREAM), server = accept(listener, (void *)&seen, &length);
    CHECK(getsockname(client, (void *)&own, &length) == 0 && memcmp(&seen, &own, length) == 0);

    char bytes[4];
    FAILS(recv(server, bytes, 1, MSG_DONTWAIT), EAGAIN);
    CHECK(write(client, "ab", 2) == 2 && write(client, "cd", 2) == 2 && shutdown(client, SHUT_WR) == 0);
    CHECK(recv(server, bytes, 1, MSG_PEEK) == 1 && recv(server, bytes, 4, MSG_WAITALL) == 4 && reads(server, ""));
    FAILS(send(client, "x", 1, MSG_NOSIGNAL), EPIPE);

    client = connected_to(address, SOCK_STREAM);
    struct linger reset = {1, 0};
    CHECK(setsockopt(client, SOL_SOCKET, SO_LINGER, &reset, sizeof reset) == 0);
    server = accept(listener, NULL, NULL);
    CHECK(close(client) == 0);
    FAILS(read(server, bytes, 1), ECONNRESET);

    int error;
    length = sizeof error;
    client = socket(address->ai_family, SOCK_STREAM | SOCK_NONBLOCK, 0);
    CHECK(close(listener) == 0);
    FAILS(connect(client, address->ai_addr, address->ai_addrlen), EINPROGRESS);
    CHECK(events_of(client, POLLOUT, -1) == (POLLOUT | POLLERR | POLLHUP));
    CHECK(getsockopt(client, SOL_SOCKET, SO_ERROR, &error, &length) == 0 && error == ECONNREFUSED);
}

CASE(tcp) {
    check_tcp("127.0.0.1");
}

CASE(tcp_on_ipv6) {
    // A real machine may have IPv6 turned off.
    struct addrinfo *address = address_of("::1", "0");
    if (bind(socket(AF_INET6, SOCK_STREAM, 0), address->ai_addr, address->ai_addrlen) == 0 || getpid() == 1000) check_tcp("::1");
}

CASE(udp) {
    struct addrinfo *address = address_of("127.0.0.1", "0");
    int server = bound_to(address, SOCK_DGRAM), client = connected_to(address, SOCK_DGRAM);
    CHECK(write(client, "long", 4) == 4);

    char bytes[2];
    struct sockaddr_storage from;
    socklen_t length = sizeof from;
    CHECK(recvfrom(server, bytes, 2, MSG_TRUNC, (void *)&from, &length) == 4);
    CHECK(sendto(server, "back", 4, 0, (void *)&from, length) == 4 && reads(client, "back"));

    struct timeval timeout = {0, 1000};
    CHECK(setsockopt(server, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) == 0);
    FAILS(read(server, bytes, 2), EAGAIN);
}

CASE(unix_sockets) {
    struct sockaddr_un name = {AF_UNIX, "socket"};
    int listener = socket(AF_UNIX, SOCK_STREAM, 0), client = socket(AF_UNIX, SOCK_STREAM, 0), ends[2];
    FAILS(connect(client, (void *)&name, sizeof name), ENOENT);
    CHECK(bind(listener, (void *)&name, sizeof name) == 0 && listen(listener, 1) == 0);
    FAILS(bind(client, (void *)&name, sizeof name), EADDRINUSE);
    CHECK(connect(client, (void *)&name, sizeof name) == 0);
    int server = accept(listener, NULL, NULL);

    CHECK(socketpair(AF_UNIX, SOCK_SEQPACKET, 0, ends) == 0);
    struct {
        struct cmsghdr header;
        int fd;
    } control = {{CMSG_LEN(sizeof(int)), SOL_SOCKET, SCM_RIGHTS}, ends[0]};
    char byte = 0;
    struct iovec data = {&byte, 1};
    struct msghdr message = {NULL, 0, &data, 1, &control, sizeof control, 0};
    CHECK(sendmsg(client, &message, 0) == 1 && recvmsg(server, &message, 0) == 1 && control.fd != ends[0]);

    CHECK(write(ends[1], "a", 1) == 1 && write(ends[1], "b", 1) == 1 && reads(control.fd, "a") && reads(control.fd, "b"));
    CHECK(close(client) == 0 && reads(server, ""));
}

CASE(host_names) {
    struct ifaddrs *interfaces;
    int has_loopback = 0;
    address_of("localhost", "1");
    struct addrinfo passive = {.ai_flags = AI_PASSIVE}, *wildcards;
    CHECK(getaddrinfo(NULL, "1", &passive, &wildcards) == 0);
    CHECK(getifaddrs(&interfaces) == 0);
    for (; interfaces; interfaces = interfaces->ifa_next) has_loopback |= strcmp(interfaces->ifa_name, "lo") == 0;
    CHECK(has_loopback);
}

CASE(echo_server) {
    int listener = bound_to(address_of("::", "7000"), SOCK_STREAM), datagrams = bound_to(address_of("::", "7000"), SOCK_DGRAM);
    CHECK(listen(listener, 8) == 0);
    puts("done");

    for (struct pollfd both[] = {{listener, POLLIN}, {datagrams, POLLIN}}; poll(both, 2, -1) > 0;) {
        struct sockaddr_in6 from;
        socklen_t length = sizeof from;
        if (both[0].revents) CHECK(write(accept(listener, NULL, NULL), "!", 1) == 1);
        if (both[1].revents) CHECK(sendto(datagrams, "?", recvfrom(datagrams, &from, 1, 0, (void *)&from, &length), 0, (void *)&from, length) == 1);
    }
}

CASE(echo_client) {
    struct addrinfo *unknown;
    CHECK(getaddrinfo("elsewhere", "1", NULL, &unknown) == EAI_NONAME);
    sleep(1);

    const char *hosts[] = {"server", "fd00::1"};
    for (int host = 0; host < 2; host++) {
        CHECK(reads(connected_to(address_of(hosts[host], "7000"), SOCK_STREAM), "!"));
        int fd = connected_to(address_of(hosts[host], "7000"), SOCK_DGRAM);
        CHECK(write(fd, "x", 1) == 1 && reads(fd, "?"));
    }
}
