// Seeded random sequences of calls on pipes and sockets, none of which blocks. SEEDS is a range such as 0..100.
//
// It prints each result, or compares it with the file `expected` if that exists. The sequences avoid what depends on the
// kernel's version or settings, such as the numbers of ephemeral ports and the capacities of sockets.
//
// No sequence ever sleeps, and each step ends with a poll of all descriptors. A pause would hide an effect that comes late.

#include <stdarg.h>

enum { NET_SLOTS = 6, NET_STEPS = 40, NET_MAX_SENDS = 10 };
enum net_subject { NET_PIPE, NET_TCP, NET_UDP, NET_UNIX_STREAM, NET_UNIX_PACKETS, NET_UNIX_DATAGRAMS, NET_SUBJECTS };

static struct {
    unsigned seed;
    uint64_t random;
    enum net_subject subject;
    int fds[NET_SLOTS];
    // Whether a socket has been connected since it was created, and whether it has tried.
    int was_connected[NET_SLOTS], has_tried[NET_SLOTS];
    // Whether any connection has been closed or shut down, and whether for reading.
    int has_ended, has_stopped_reading;
    // Whether all sockets have SO_REUSEADDR, so that no connection keeps a port from them.
    int reuses_ports;
    int slot, sends, epoll, broken_pipes;
    FILE *expected;
    unsigned char output[80000], input[80000];
} net;

static unsigned net_draw(unsigned count) {
    net.random = net.random * 6364136223846793005 + 1442695040888963407;
    return (net.random >> 33) % count;
}

#define NET_PICK(...) ((int[]){__VA_ARGS__}[net_draw(sizeof (int[]){__VA_ARGS__} / sizeof(int))])

static long net_note(long result, const char *format, ...) {
    const char *error = result < 0 ? strerror(errno) : "";
    char call[80], line[200], expected[200];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(call, sizeof call, format, arguments);
    va_end(arguments);
    snprintf(line, sizeof line, "seed %u, slot %d: %s = %ld %s\n", net.seed, net.slot, call, result, error);

    if (!net.expected) {
        fputs(line, stdout);
        return result;
    }
    CHECK(fgets(expected, sizeof expected, net.expected));
    if (strcmp(line, expected) != 0) {
        printf("Linux: %sours:  %s", expected, line);
        exit(1);
    }
    return result;
}

static void net_count_broken_pipe(int number) {
    net.broken_pipes++;
}

static void net_poll_all(void) {
    struct pollfd entries[NET_SLOTS];
    for (int slot = 0; slot < NET_SLOTS; slot++) entries[slot] = (struct pollfd){net.fds[slot], POLLIN | POLLOUT | POLLPRI | POLLRDHUP};
    int count = poll(entries, NET_SLOTS, 0);

    char events[NET_SLOTS * 5 + 1];
    for (int slot = 0; slot < NET_SLOTS; slot++) sprintf(events + slot * 5, " %04hx", entries[slot].revents);
    net_note(count, "poll%s", events);
}

static int net_is_unix(void) {
    return net.subject >= NET_UNIX_STREAM;
}

static int net_kind(void) {
    if (net.subject == NET_UNIX_PACKETS) return SOCK_SEQPACKET;
    return net.subject == NET_UDP || net.subject == NET_UNIX_DATAGRAMS ? SOCK_DGRAM : SOCK_STREAM;
}

// Makes one of three addresses that no other sequence of the process uses, and returns its length.
static socklen_t net_address(void *result, int number) {
    if (net_is_unix()) {
        struct sockaddr_un name = {AF_UNIX};
        sprintf(name.sun_path + (number > 0), "%u-%d", net.seed, number);
        memcpy(result, &name, sizeof name);
        return sizeof name;
    }

    in_addr_t hosts[] = {INADDR_LOOPBACK, INADDR_LOOPBACK + 1, INADDR_ANY};
    struct sockaddr_in address = {AF_INET, htons(2000 + net.seed % 30000), {htonl(hosts[number])}};
    memcpy(result, &address, sizeof address);
    return sizeof address;
}

static void net_replace(int slot, int fd, int is_connected) {
    if (net.fds[slot] >= 0) {
        close(net.fds[slot]);
        net.has_ended |= net.was_connected[slot];
    }

    net.has_tried[slot] = 0;
    net.fds[slot] = fd;
    net.was_connected[slot] = is_connected;
    net_note(slot, "replace");
    net_poll_all();
}

static void net_open(void) {
    int ends[2];
    if (net.subject == NET_PIPE) {
        CHECK(pipe2(ends, O_NONBLOCK) == 0);
        net_replace(net.slot & ~1, ends[0], 1);
        net_replace(net.slot | 1, ends[1], 1);
        return;
    }

    int fd = socket(net_is_unix() ? AF_UNIX : AF_INET, net_kind() | SOCK_NONBLOCK, 0);
    int reuses = net.reuses_ports || net_draw(2);
    if (net.subject == NET_TCP) CHECK(set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1) == 0);
    if (net.subject == NET_TCP) net_note(set_option(fd, SOL_SOCKET, SO_REUSEADDR, reuses), "reuse %d", reuses);
    if (net.subject == NET_UDP) net_note(set_option(fd, SOL_SOCKET, SO_REUSEADDR, net.reuses_ports), "reuse");
    net_replace(net.slot, fd, 0);
}

static void net_bind(int fd, int number) {
    // A known difference: on Linux, a reset frees the port of a connection early.
    if (net.subject == NET_TCP && (net.was_connected[net.slot] || (net.has_ended && !net.reuses_ports))) return;
    struct sockaddr_storage address;
    net_note(bind(fd, (void *)&address, net_address(&address, number)), "bind %d", number);
}

static void net_connect(int fd, int number) {
    // Which of two connected sockets with the same addresses gets a datagram depends on the kernel's version.
    if (net.subject == NET_UDP && net.reuses_ports) return;

    // A TCP socket with the server's port could connect to itself.
    struct sockaddr_in own;
    socklen_t length = sizeof own;
    if (net.subject == NET_TCP && !net.was_connected[net.slot]) {
        CHECK(getsockname(fd, (void *)&own, &length) == 0);
        if (ntohs(own.sin_port) == 2000 + net.seed % 30000) return;
    }

    struct sockaddr_storage address;
    length = net_address(&address, number);
    int result = net_note(connect(fd, (void *)&address, length), "connect %d", number);
    if (net.subject == NET_TCP) {
        net_poll_all();
        result = net_note(connect(fd, (void *)&address, length), "connect again");
    }
    net.was_connected[net.slot] |= result == 0;
    net.has_tried[net.slot] = 1;
}

static void net_listen(int fd) {
    // A known difference: Linux may refuse this after a failed `connect`.
    if (net.subject == NET_TCP && net.has_tried[net.slot]) return;
    net_note(listen(fd, net_is_unix() ? net_draw(2) : 64), "listen");
}

// Closes a socket, and serves the first address with a new one.
static void net_serve_again(void) {
    net_open();
    net_bind(net.fds[net.slot], 0);
    net_listen(net.fds[net.slot]);
}

static void net_accept(int fd, int slot) {
    int accepted = accept4(fd, NULL, NULL, SOCK_NONBLOCK);
    if (net_note(accepted < 0 ? -1 : 0, "accept") == 0) net_replace(slot, accepted, 1);
}

static void net_note_input(long count) {
    unsigned sum = 0;
    for (long index = 0; index < count; index++) sum = sum * 31 + net.input[index];
    if (count > 0) net_note(sum, "checksum");
}

static void net_send(int fd) {
    if (++net.sends > NET_MAX_SENDS) return;
    struct iovec data = {net.output + net_draw(100)};
    // A known difference: on Linux, an empty packet that is never read may not reset its connection.
    data.iov_len = NET_PICK(net.subject == NET_UNIX_PACKETS, 1, 7, 300);
    struct msghdr message = {.msg_iov = &data, .msg_iovlen = 1};

    struct sockaddr_storage address;
    int target = net_kind() == SOCK_DGRAM ? NET_PICK(-1, -1, 0, 1) : -1;
    if (target >= 0) {
        message.msg_name = &address;
        message.msg_namelen = net_address(&address, target);
    }

    struct {
        struct cmsghdr header;
        int fd;
    } control = {{CMSG_LEN(sizeof(int)), SOL_SOCKET, SCM_RIGHTS}, STDERR_FILENO};
    if (net_is_unix() && net_draw(4) == 0) {
        message.msg_control = &control;
        message.msg_controllen = CMSG_LEN(sizeof(int));
    }

    // A known difference: on Linux, an urgent byte raises POLLPRI even if its segment resets the connection.
    int flags = net.subject == NET_TCP && !net.has_stopped_reading ? NET_PICK(0, 0, MSG_OOB) : 0;
    net_note(sendmsg(fd, &message, flags), "send %zu to %d, control %zu, flags %#x", data.iov_len, target, message.msg_controllen, flags);
}

static void net_receive(int fd) {
    struct sockaddr_storage from;
    struct iovec data = {net.input, NET_PICK(1, 5, 1000)};
    struct msghdr message = {&from, sizeof from, &data, 1};
    int flags = NET_PICK(0, 0, MSG_PEEK, MSG_WAITALL, MSG_TRUNC);
    if (net.subject == NET_TCP && net_draw(4) == 0) flags |= MSG_OOB;
    if (net.subject == NET_UDP && net_draw(4) == 0) flags |= MSG_ERRQUEUE;

    memset(net.input, 0, 1000);
    long count = net_note(recvmsg(fd, &message, flags), "receive %zu, flags %#x", data.iov_len, flags);
    if (count >= 0) net_note(message.msg_flags, "name of %u, flags", message.msg_namelen);
    net_note_input(count);
}

static void net_shut_down(int fd) {
    // Linux remembers the failed shutdown of a TCP socket that has no connection yet.
    if (net.subject == NET_TCP && !net.was_connected[net.slot]) return;

    // A datagram that cannot be sent and has no receiver could fail for either reason.
    int how = net.subject == NET_UNIX_DATAGRAMS ? SHUT_RD : NET_PICK(SHUT_RD, SHUT_WR, SHUT_WR, SHUT_RDWR);
    net.has_ended = 1;
    net.has_stopped_reading |= how != SHUT_WR;
    net_note(shutdown(fd, how), "shutdown %d", how);
}

// Sets where a socket finds what arrives out of band.
static void net_set_out_of_band(int fd) {
    int is_on = net_draw(4) > 0;
    if (net.subject == NET_UDP) net_note(set_option(fd, IPPROTO_IP, IP_RECVERR, is_on), "queue errors %d", is_on);
    if (net.subject != NET_TCP) return;

    net_note(sockatmark(fd), "at mark");
    net_note(set_option(fd, SOL_SOCKET, SO_OOBINLINE, !is_on), "inline %d", !is_on);
}

static void net_epoll(int fd) {
    int operation = NET_PICK(EPOLL_CTL_ADD, EPOLL_CTL_ADD, EPOLL_CTL_MOD, EPOLL_CTL_DEL);
    struct epoll_event event = {NET_PICK(EPOLLIN, EPOLLOUT, EPOLLRDHUP, EPOLLIN | EPOLLONESHOT), {.u32 = net.slot}};
    net_note(epoll_ctl(net.epoll, operation, fd, &event), "epoll_ctl %d, events %#x", operation, event.events);

    struct epoll_event found[NET_SLOTS];
    unsigned events[NET_SLOTS] = {0};
    int count = epoll_wait(net.epoll, found, NET_SLOTS, 0);
    for (int index = 0; index < count; index++) events[found[index].data.u32] |= found[index].events;
    for (int slot = 0; slot < NET_SLOTS; slot++) {
        if (events[slot]) net_note(events[slot], "events of %d", slot);
    }
    net_note(count, "epoll_wait");
}

static void net_count_unread(int fd) {
    int count;
    net_note(ioctl(fd, FIONREAD, &count) == 0 ? count : -1, "unread");
}

static void net_socket_step(int fd) {
    struct sockaddr_storage peer;
    socklen_t length = sizeof peer;
    struct linger reset = {1, 0};

    switch (net_draw(26)) {
    case 0 ... 1: net_open(); break;
    case 2 ... 3: net_bind(fd, net_draw(3)); break;
    case 4 ... 5: net_connect(fd, NET_PICK(0, 0, 1)); break;
    case 6: net_listen(fd); break;
    case 7 ... 8: net_accept(fd, net_draw(NET_SLOTS)); break;
    case 9 ... 12: net_send(fd); break;
    case 13 ... 16: net_receive(fd); break;
    case 17: net_shut_down(fd); break;
    case 18: net_note(option_of(fd, SOL_SOCKET, SO_ERROR), "error"); break;
    case 19: net_note(getpeername(fd, (void *)&peer, &length) == 0 ? (int)length : -1, "peer"); break;
    case 20:
        if (net.was_connected[net.slot]) net_count_unread(fd);
        if (net_draw(2)) net_note(setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof reset), "linger");
        break;
    case 21: net_serve_again(); break;
    case 22 ... 23: net_set_out_of_band(fd); break;
    default: net_epoll(fd);
    }
}

static void net_pipe_step(int fd) {
    int size = NET_PICK(0, 1, 100, 3000, 4096, 4097, 20000, 70000);
    int other = NET_PICK(1, 3, 1, 3, 0);

    switch (net_draw(24)) {
    case 0: net_open(); break;
    case 1: net_replace(net.slot, -1, 0); break;
    case 2 ... 9: net_note(write(fd, net.output + net_draw(100), size), "write %d", size); break;
    case 10 ... 13: net_note_input(net_note(read(fd, net.input, size), "read %d", size)); break;
    case 14 ... 16: net_note(splice(fd, NULL, net.fds[other], NULL, size, 0), "splice %d to %d", size, other); break;
    case 17 ... 18: net_note(tee(fd, net.fds[other], size, 0), "tee %d to %d", size, other); break;
    case 19: net_note(fcntl(fd, F_SETPIPE_SZ, size), "resize %d", size); break;
    case 20: net_count_unread(fd); break;
    default: net_epoll(fd);
    }
}

// Makes the first socket a server, and two others its clients, because random calls would seldom do so.
static void net_begin_connected(void) {
    net.slot = 0;
    net_bind(net.fds[0], 0);
    net_note(listen(net.fds[0], 64), "listen");

    net.slot = 1;
    net_connect(net.fds[1], 0);
    net_accept(net.fds[0], 2);

    // This one stays in the queue.
    net.slot = 3;
    net_connect(net.fds[3], 0);
}

static void net_run_sequence(void) {
    net.random = net.seed * 0x9e3779b97f4a7c15;
    net.subject = net.seed % NET_SUBJECTS;
    net.sends = 0;
    net.has_ended = 0;
    net.has_stopped_reading = 0;
    net.reuses_ports = net_draw(2);
    net.broken_pipes = 0;
    net.epoll = epoll_create1(0);
    memset(net.fds, -1, sizeof net.fds);

    for (net.slot = 0; net.slot < NET_SLOTS; net.slot++) net_open();
    if (net.subject != NET_PIPE && net_draw(4) > 0) net_begin_connected();
    for (int step = 0; step < NET_STEPS; step++) {
        // Half of the steps go to the first connection, so that long exchanges occur.
        net.slot = net_draw(2) ? 1 + net_draw(2) : net_draw(NET_SLOTS);
        (net.subject == NET_PIPE ? net_pipe_step : net_socket_step)(net.fds[net.slot]);
        net_poll_all();
    }
    net_note(net.broken_pipes, "signals");

    for (int slot = 0; slot < NET_SLOTS; slot++) close(net.fds[slot]);
    close(net.epoll);
}

CASE(socket_sequences) {
    unsigned end;
    CHECK(sscanf(getenv("SEEDS"), "%u..%u", &net.seed, &end) == 2);
    net.expected = fopen("expected", "r");
    signal(SIGPIPE, net_count_broken_pipe);
    for (size_t index = 0; index < sizeof net.output; index++) net.output[index] = net_draw(256);

    for (; net.seed < end; net.seed++) net_run_sequence();
}
