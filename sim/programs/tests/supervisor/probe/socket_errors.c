// Calls with several things wrong at once, on descriptors in each state. As in `socket_sequences`, each result is printed, or
// compared with the file `expected`.

enum bad_subject {
    BAD_CLOSED,
    BAD_PIPE,
    BAD_TCP,
    BAD_TCP_LISTENER,
    BAD_TCP_CONNECTION,
    BAD_UDP,
    BAD_UNIX_STREAM,
    BAD_UNIX_CONNECTION,
    BAD_UNIX_DATAGRAMS,
    BAD_SUBJECTS,
};

#define UNMAPPED ((void *)8)

static int bad_descriptor(enum bad_subject subject) {
    int ends[2];
    switch (subject) {
    case BAD_CLOSED: return 999;
    case BAD_PIPE: CHECK(pipe(ends) == 0); return ends[0];
    case BAD_TCP: return new_tcp();
    case BAD_TCP_LISTENER: return listener_at(new_tcp(), "127.0.0.9");
    case BAD_TCP_CONNECTION: return server_for(new_tcp(), new_tcp());
    case BAD_UDP: return socket(AF_INET, SOCK_DGRAM, 0);
    case BAD_UNIX_STREAM: return socket(AF_UNIX, SOCK_STREAM, 0);
    case BAD_UNIX_CONNECTION: CHECK(socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0); return ends[0];
    default: return socket(AF_UNIX, SOCK_DGRAM, 0);
    }
}

#define NOTE(call) net_note(call, "%.70s", #call)

static void note_bad_addresses(int fd) {
    // No protocol has this family.
    struct sockaddr_storage foreign = {.ss_family = 200};
    socklen_t lengths[] = {1, 8, 16, 200};

    for (int index = 0; index < 4; index++) {
        socklen_t length = lengths[index];
        net_note(length, "length");
        NOTE(bind(fd, UNMAPPED, length));
        NOTE(bind(fd, (void *)&foreign, length));
        NOTE(connect(fd, UNMAPPED, length));
        NOTE(connect(fd, (void *)&foreign, length));
        NOTE(sendto(fd, "", 0, MSG_NOSIGNAL, UNMAPPED, length));
        NOTE(sendto(fd, "", 0, MSG_NOSIGNAL, (void *)&foreign, length));
    }
}

static void note_bad_arguments(int fd) {
    static char bytes[70000];
    int number = 1;
    socklen_t negative = -1;
    struct msghdr too_many = {.msg_iov = (void *)bytes, .msg_iovlen = 2000};

    NOTE(sendmsg(fd, UNMAPPED, 0));
    NOTE(recvmsg(fd, UNMAPPED, 0));
    NOTE(sendmsg(fd, &too_many, 0));
    NOTE(recvmsg(fd, &too_many, 0));
    NOTE(recv(fd, bytes, 1, 0));
    NOTE(recv(fd, bytes, 1, MSG_ERRQUEUE));
    if (net.slot < BAD_UNIX_STREAM) NOTE(recv(fd, bytes, 1, MSG_OOB));
    if (net.slot == BAD_UDP || net.slot == BAD_UNIX_DATAGRAMS) {
        NOTE(send(fd, bytes, 1, MSG_OOB));
        NOTE(send(fd, bytes, sizeof bytes, 0));
    }

    NOTE(accept(fd, NULL, NULL));
    NOTE(shutdown(fd, 3));
    NOTE(getpeername(fd, UNMAPPED, &negative));
    NOTE(getsockname(fd, UNMAPPED, &negative));
    NOTE(getsockopt(fd, SOL_SOCKET, 999, &number, &negative));
    NOTE(getsockopt(fd, SOL_SOCKET, 999, &number, UNMAPPED));
    NOTE(setsockopt(fd, SOL_SOCKET, SO_TYPE, &number, 1));
    NOTE(setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, UNMAPPED, 1));
    NOTE(setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, UNMAPPED, 4));
    NOTE(set_option(fd, IPPROTO_IP, IP_TTL, 0));
}

static void note_accept_without_descriptors(int fd) {
    struct rlimit limit;
    CHECK(getrlimit(RLIMIT_NOFILE, &limit) == 0);
    CHECK(setrlimit(RLIMIT_NOFILE, &(struct rlimit){3, limit.rlim_max}) == 0);
    NOTE(accept(fd, NULL, NULL));
    CHECK(setrlimit(RLIMIT_NOFILE, &limit) == 0);
}

CASE(socket_errors) {
    net.expected = fopen("expected", "r");
    for (net.slot = 0; net.slot < BAD_SUBJECTS; net.slot++) {
        int fd = bad_descriptor(net.slot);
        fcntl(fd, F_SETFL, O_NONBLOCK);

        note_bad_addresses(fd);
        note_bad_arguments(fd);
        note_accept_without_descriptors(fd);
    }
}
