// The addresses, queues and options of TCP sockets.

#include <net/if.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>

#define NO_NAMESPACE 77

// With ISOLATE in its environment, a case runs in a network namespace that has only loopback.
__attribute__((constructor)) static void isolate_network(void) {
    if (!getenv("ISOLATE")) return;
    if (unshare(CLONE_NEWNET) != 0 && unshare(CLONE_NEWUSER | CLONE_NEWNET) != 0) exit(NO_NAMESPACE);

    struct ifreq loopback = {.ifr_name = "lo", .ifr_flags = IFF_UP};
    int fd = socket(AF_INET, SOCK_DGRAM, 0);
    if (ioctl(fd, SIOCSIFFLAGS, &loopback) != 0) exit(NO_NAMESPACE);
    close(fd);
}

static int set_option(int fd, int level, int name, int value) {
    return setsockopt(fd, level, name, &value, sizeof value);
}

static int option_of(int fd, int level, int name) {
    int value;
    socklen_t length = sizeof value;
    return getsockopt(fd, level, name, &value, &length) == 0 ? value : -1;
}

static int tcp_with(int option, int value) {
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    CHECK(set_option(fd, SOL_SOCKET, option, value) == 0);
    return fd;
}

static int bind_at(int fd, const char *host) {
    struct addrinfo *address = address_of(host, "7000");
    return bind(fd, address->ai_addr, address->ai_addrlen);
}

static int connect_at(int fd, const char *host) {
    struct addrinfo *address = address_of(host, "7000");
    return connect(fd, address->ai_addr, address->ai_addrlen);
}

static int listener_at(int fd, const char *host) {
    CHECK(bind_at(fd, host) == 0);
    CHECK(listen(fd, 64) == 0);
    return fd;
}

static int new_tcp(void) {
    return socket(AF_INET, SOCK_STREAM, 0);
}

// Connects a client through a new listener, which it closes, and returns the server's end.
static int server_for(int client, int listener) {
    listener_at(listener, "127.0.0.1");
    CHECK(connect_at(client, "127.0.0.1") == 0);
    int server = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
    CHECK(server >= 0 && close(listener) == 0);
    return server;
}

CASE(bind_reserves_its_address) {
    int first = new_tcp();
    CHECK(bind_at(first, "127.0.0.1") == 0);
    FAILS(bind_at(new_tcp(), "127.0.0.1"), EADDRINUSE);
    FAILS(bind_at(tcp_with(SO_REUSEADDR, 1), "0.0.0.0"), EADDRINUSE);
    CHECK(close(first) == 0);
    CHECK(bind_at(new_tcp(), "0.0.0.0") == 0);

    struct sockaddr_un name = {AF_UNIX, "\0lock"};
    CHECK(bind(socket(AF_UNIX, SOCK_STREAM, 0), (void *)&name, sizeof name) == 0);
    FAILS(bind(socket(AF_UNIX, SOCK_STREAM, 0), (void *)&name, sizeof name), EADDRINUSE);
}

CASE(closed_connection_holds_its_port) {
    int client = new_tcp();
    CHECK(close(server_for(client, tcp_with(SO_REUSEADDR, 1))) == 0);
    CHECK(reads(client, "") && close(client) == 0);

    usleep(10000);
    FAILS(bind_at(new_tcp(), "127.0.0.1"), EADDRINUSE);
    listener_at(tcp_with(SO_REUSEADDR, 1), "127.0.0.1");
}

CASE(serve_after_restart) {
    server_for(new_tcp(), tcp_with(SO_REUSEADDR, getenv("REUSE") != NULL));
}

CASE(listener_serves_only_its_address) {
    int first = listener_at(new_tcp(), "127.0.0.1");
    int second = listener_at(new_tcp(), "127.0.0.2");
    FAILS(connect_at(new_tcp(), "127.0.0.3"), ECONNREFUSED);

    int client = new_tcp();
    CHECK(bind_at(client, "127.0.0.4") == 0 && connect_at(client, "127.0.0.2") == 0);
    struct sockaddr_in peer;
    socklen_t length = sizeof peer;
    CHECK(getpeername(accept(second, NULL, NULL), (void *)&peer, &length) == 0);
    CHECK(peer.sin_addr.s_addr == inet_addr("127.0.0.4") && peer.sin_port == htons(7000));
    CHECK(events_of(first, POLLIN, 0) == 0);
}

CASE(reuseport_spreads_connections) {
    int first = listener_at(tcp_with(SO_REUSEPORT, 1), "127.0.0.1");
    int second = listener_at(tcp_with(SO_REUSEPORT, 1), "127.0.0.1");
    for (int count = 0; count < 40; count++) CHECK(connect_at(new_tcp(), "127.0.0.1") == 0);

    CHECK(events_of(first, POLLIN, 1000) == POLLIN);
    CHECK(events_of(second, POLLIN, 1000) == POLLIN);
}

CASE(full_backlog_delays_a_client) {
    int listener = listener_at(new_tcp(), "127.0.0.1");
    CHECK(listen(listener, 1) == 0);
    for (int count = 0; count < 2; count++) CHECK(connect_at(new_tcp(), "127.0.0.1") == 0);

    int late = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    FAILS(connect_at(late, "127.0.0.1"), EINPROGRESS);
    CHECK(events_of(late, POLLOUT, 50) == 0);
    FAILS(connect_at(late, "127.0.0.1"), EALREADY);

    CHECK(accept(listener, NULL, NULL) >= 0);
    CHECK(events_of(late, POLLOUT, -1) == POLLOUT);
}

CASE(buffers_widen_the_window) {
    static char bytes[250 << 10];
    int client = tcp_with(SO_SNDBUF, 200 << 10);
    int server = server_for(client, tcp_with(SO_SNDBUF, 200 << 10));
    CHECK(option_of(server, SOL_SOCKET, SO_SNDBUF) == 400 << 10);

    CHECK(write(client, bytes, sizeof bytes) == sizeof bytes);
    CHECK(write(server, bytes, sizeof bytes) == sizeof bytes);
}

CASE(heavy_traffic) {
    static char bytes[20 << 20];
    int client = new_tcp();
    int server = server_for(client, new_tcp());

    pid_t child = fork();
    if (child == 0) exit(write(client, bytes, sizeof bytes) != sizeof bytes);
    CHECK(recv(server, bytes, sizeof bytes, MSG_WAITALL) == sizeof bytes);
    CHECK(status_of(child) == 0);
}

CASE(options_are_checked) {
    int fd = tcp_with(SO_KEEPALIVE, 5);
    CHECK(option_of(fd, SOL_SOCKET, SO_KEEPALIVE) == 1);
    CHECK(option_of(fd, SOL_SOCKET, SO_PROTOCOL) == IPPROTO_TCP);

    FAILS(set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, 0), EINVAL);
    FAILS(set_option(fd, SOL_SOCKET, SO_TYPE, 1), ENOPROTOOPT);
    FAILS(set_option(fd, IPPROTO_IPV6, IPV6_V6ONLY, 1), ENOPROTOOPT);
    FAILS(setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, "", 1), EINVAL);
    FAILS(set_option(socket(AF_UNIX, SOCK_STREAM, 0), IPPROTO_TCP, TCP_NODELAY, 1), EOPNOTSUPP);

    FAILS(socket(AF_INET, SOCK_STREAM | O_APPEND, 0), EINVAL);
    FAILS(socket(AF_INET, SOCK_STREAM, IPPROTO_UDP), EPROTONOSUPPORT);
    FAILS(shutdown(fd, 3), EINVAL);
}

// Returns a connection to `echo_server`, with two probes after some idle seconds, and a user timeout.
static int connection_with(int idle, int interval, int timeout) {
    int fd = tcp_with(SO_KEEPALIVE, 1);
    CHECK(set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, idle) == 0);
    CHECK(set_option(fd, IPPROTO_TCP, TCP_KEEPINTVL, interval) == 0);
    CHECK(set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, 2) == 0);
    CHECK(set_option(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, timeout * 1000) == 0);
    CHECK(connect_at(fd, "server") == 0 && reads(fd, "!"));
    return fd;
}

// Prints after how many seconds each connection to a server that falls silent fails. The last two then have unsent bytes.
CASE(own_timeouts) {
    puts("done");
    usleep(500000);
    struct timeval start, now, elapsed;
    gettimeofday(&start, NULL);
    int fds[] = {connection_with(2, 1, 0), connection_with(20, 3, 0), connection_with(99, 1, 2), connection_with(99, 1, 20)};

    printf("timeouts at");
    for (int index = 0; index < 4; index++) {
        char byte;
        if (index >= 2) CHECK(write(fds[index], "x", 1) == 1);
        FAILS(read(fds[index], &byte, 1), ETIMEDOUT);

        gettimeofday(&now, NULL);
        timersub(&now, &start, &elapsed);
        printf(" %ld", elapsed.tv_sec);
    }
    puts("");
}
