// What a peer on the same machine sees as soon as a call returns. No poll here waits.

#include <linux/errqueue.h>

static int events_now(int fd) {
    return events_of(fd, POLLIN | POLLPRI | POLLRDHUP, 0);
}

CASE(loopback_is_immediate) {
    int listener = listener_at(new_tcp(), "127.0.0.1");
    int client = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    FAILS(connect_at(client, "127.0.0.1"), EINPROGRESS);
    CHECK(events_of(client, POLLOUT, 0) == POLLOUT);
    CHECK(events_now(listener) == POLLIN);

    int server = accept(listener, NULL, NULL);
    CHECK(write(client, "x", 1) == 1);
    CHECK(events_now(server) == POLLIN);
    CHECK(shutdown(server, SHUT_WR) == 0);
    CHECK(events_now(client) == (POLLIN | POLLRDHUP));

    // The unread byte makes the close a reset.
    CHECK(close(server) == 0);
    CHECK(events_now(client) & POLLERR);
}

CASE(loopback_wakes_other_processes) {
    int listener = listener_at(new_tcp(), "127.0.0.1");
    pid_t child = fork();
    if (child == 0) {
        int server = accept(listener, NULL, NULL);
        exit(!reads(server, "ping") || write(server, "pong", 4) != 4);
    }

    int client = new_tcp();
    CHECK(usleep(1000) == 0 && connect_at(client, "127.0.0.1") == 0);
    CHECK(usleep(1000) == 0 && write(client, "ping", 4) == 4);
    CHECK(reads(client, "pong") && reads(client, ""));
    CHECK(status_of(child) == 0);
}

CASE(closed_listener_resets_its_queue) {
    int listener = listener_at(new_tcp(), "127.0.0.1");
    int client = new_tcp();
    CHECK(connect_at(client, "127.0.0.1") == 0);
    CHECK(close(listener) == 0);

    int next = listener_at(new_tcp(), "127.0.0.1");
    CHECK(option_of(client, SOL_SOCKET, SO_ERROR) == ECONNRESET);
    CHECK(events_of(next, POLLIN, 10) == 0);
}

// Checks a stream on which "ab!" has been sent as urgent, and then "cd".
static void check_urgent_byte(int fd) {
    char bytes[8];
    CHECK(events_of(fd, POLLPRI, -1) == POLLPRI);
    CHECK(sockatmark(fd) == 0);
    CHECK(recv(fd, bytes, 8, MSG_OOB) == 1 && bytes[0] == '!');
    FAILS(recv(fd, bytes, 8, MSG_OOB), EINVAL);

    CHECK(recv(fd, bytes, 8, MSG_WAITALL) == 2);
    CHECK(sockatmark(fd) == 1);
    CHECK(recv(fd, bytes, 2, MSG_WAITALL) == 2 && memcmp(bytes, "cd", 2) == 0);
}

CASE(urgent_byte_leaves_the_stream) {
    int client = new_tcp();
    int server = server_for(client, new_tcp());
    CHECK(set_option(client, IPPROTO_TCP, TCP_NODELAY, 1) == 0);
    CHECK(send(client, "ab!", 3, MSG_OOB) == 3 && write(client, "cd", 2) == 2);
    check_urgent_byte(server);

    CHECK(set_option(server, SOL_SOCKET, SO_OOBINLINE, 1) == 0);
    CHECK(send(client, "ef!", 3, MSG_OOB) == 3);
    CHECK(reads(server, "ef") && reads(server, "!"));
}

CASE(urgent_server) {
    int listener = listener_at(new_tcp(), "0.0.0.0");
    puts("done");
    for (;;) {
        int fd = accept(listener, NULL, NULL);
        CHECK(send(fd, "ab!", 3, MSG_OOB) == 3 && write(fd, "cd", 2) == 2);
    }
}

CASE(urgent_client) {
    int fd = new_tcp();
    sleep(1);
    CHECK(connect_at(fd, "server") == 0);
    check_urgent_byte(fd);
}

static void check_error_queue(const char *host, int level, int option, int origin) {
    struct addrinfo *address = address_of(host, "7000");
    int fd = socket(address->ai_family, SOCK_DGRAM | SOCK_NONBLOCK, 0);
    CHECK(sendto(fd, "lost", 4, 0, address->ai_addr, address->ai_addrlen) == 4);
    CHECK(events_now(fd) == 0);

    CHECK(set_option(fd, level, option, 1) == 0);
    CHECK(sendto(fd, "back", 4, 0, address->ai_addr, address->ai_addrlen) == 4);
    FAILS(read(fd, (char[1]){0}, 1), ECONNREFUSED);
    CHECK(events_now(fd) == POLLERR);

    char bytes[8];
    struct sockaddr_storage target;
    struct cmsghdr control[8];
    struct iovec data = {bytes, sizeof bytes};
    struct msghdr message = {&target, sizeof target, &data, 1, control, sizeof control};
    CHECK(recvmsg(fd, &message, MSG_ERRQUEUE) == 4 && memcmp(bytes, "back", 4) == 0);
    CHECK(message.msg_flags == MSG_ERRQUEUE && memcmp(&target, address->ai_addr, address->ai_addrlen) == 0);

    struct sock_extended_err *error = (void *)(control + 1);
    CHECK(control->cmsg_level == level && control->cmsg_type == option);
    CHECK(control->cmsg_len == CMSG_LEN(sizeof *error + address->ai_addrlen));
    CHECK(error->ee_errno == ECONNREFUSED && error->ee_origin == origin);
    FAILS(recvmsg(fd, &message, MSG_ERRQUEUE), EAGAIN);
    CHECK(events_now(fd) == 0);
}

// A real machine may have IPv6 turned off.
static int has_ipv6(void) {
    struct addrinfo *address = address_of("::1", "0");
    return bind(socket(AF_INET6, SOCK_DGRAM, 0), address->ai_addr, address->ai_addrlen) == 0;
}

CASE(refused_datagram_joins_the_error_queue) {
    check_error_queue("127.0.0.1", IPPROTO_IP, IP_RECVERR, SO_EE_ORIGIN_ICMP);
    if (has_ipv6()) check_error_queue("::1", IPPROTO_IPV6, IPV6_RECVERR, SO_EE_ORIGIN_ICMP6);
}

CASE(unfragmented_datagram_must_fit_the_link) {
    static char bytes[65489];
    if (!has_ipv6()) return;
    struct addrinfo *address = address_of("::1", "7000");
    int fd = socket(AF_INET6, SOCK_DGRAM, 0);
    CHECK(sendto(fd, bytes, sizeof bytes, 0, address->ai_addr, address->ai_addrlen) == sizeof bytes);

    CHECK(set_option(fd, IPPROTO_IPV6, IPV6_DONTFRAG, 1) == 0);
    FAILS(sendto(fd, bytes, sizeof bytes, 0, address->ai_addr, address->ai_addrlen), EMSGSIZE);
    CHECK(sendto(fd, bytes, sizeof bytes - 1, 0, address->ai_addr, address->ai_addrlen) == sizeof bytes - 1);
}

CASE(low_port) {
    CHECK(reads(open("/proc/sys/net/ipv4/ip_unprivileged_port_start", O_RDONLY), "0\n"));
    bound_to(address_of("127.0.0.1", "1"), SOCK_STREAM);
}

CASE(free_bind_takes_an_own_address) {
    int fd = new_tcp();
    CHECK(set_option(fd, IPPROTO_IP, IP_FREEBIND, 1) == 0);
    listener_at(fd, "127.0.0.1");
}

CASE(free_bind_of_a_foreign_address) {
    struct addrinfo *address = address_of("192.0.2.1", "0");
    int fd = new_tcp();
    CHECK(set_option(fd, IPPROTO_IP, IP_FREEBIND, 1) == 0);
    FAILS(bind(fd, address->ai_addr, address->ai_addrlen), EADDRNOTAVAIL);
}

CASE(bind_can_leave_the_port_to_connect) {
    struct addrinfo *address = address_of("127.0.0.2", "0");
    struct sockaddr_in own;
    socklen_t length = sizeof own;
    int client = new_tcp();
    CHECK(set_option(client, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1) == 0);
    CHECK(bind(client, address->ai_addr, address->ai_addrlen) == 0);
    CHECK(getsockname(client, (void *)&own, &length) == 0 && own.sin_port == 0);

    CHECK(getpeername(server_for(client, new_tcp()), (void *)&own, &length) == 0);
    CHECK(own.sin_addr.s_addr == inet_addr("127.0.0.2") && own.sin_port != 0);
}
