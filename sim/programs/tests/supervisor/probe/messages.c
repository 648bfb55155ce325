// Datagrams, control messages, and transfers within the kernel.

// Receives one byte, and returns the data of its first control message, which must be of this kind.
static void *control_data_of(int fd, int kind) {
    static struct cmsghdr control[8];
    char byte;
    struct iovec data = {&byte, 1};
    struct msghdr message = {NULL, 0, &data, 1, control, sizeof control, 0};

    CHECK(recvmsg(fd, &message, 0) == 1);
    CHECK(message.msg_controllen > 0 && control->cmsg_type == kind);
    return control + 1;
}

CASE(credentials_name_the_peer) {
    struct sockaddr_un name = {AF_UNIX, "control"};
    int listener = socket(AF_UNIX, SOCK_STREAM, 0);
    CHECK(set_option(listener, SOL_SOCKET, SO_PASSCRED, 1) == 0);
    CHECK(bind(listener, (void *)&name, sizeof name) == 0 && listen(listener, 1) == 0);

    // The process is the first field of the credentials.
    pid_t child = fork();
    if (child == 0) {
        int client = socket(AF_UNIX, SOCK_STREAM, 0);
        CHECK(connect(client, (void *)&name, sizeof name) == 0 && write(client, "x", 1) == 1);
        exit(option_of(client, SOL_SOCKET, SO_PEERCRED) != getppid());
    }

    int server = accept(listener, NULL, NULL);
    CHECK(option_of(server, SOL_SOCKET, SO_PEERCRED) == child);
    struct ucred *sender = control_data_of(server, SCM_CREDENTIALS);
    CHECK(sender->pid == child && status_of(child) == 0);
}

CASE(packet_info_names_the_target) {
    int server = bound_to(address_of("0.0.0.0", "7000"), SOCK_DGRAM);
    int client = connected_to(address_of("127.0.0.2", "7000"), SOCK_DGRAM);
    CHECK(set_option(server, IPPROTO_IP, IP_PKTINFO, 1) == 0 && write(client, "?", 1) == 1);

    struct sockaddr_in from;
    socklen_t length = sizeof from;
    CHECK(recvfrom(server, NULL, 0, MSG_PEEK, (void *)&from, &length) == 0);
    struct in_pktinfo *info = control_data_of(server, IP_PKTINFO);
    CHECK(info->ipi_addr.s_addr == inet_addr("127.0.0.2") && info->ipi_ifindex == 1);

    // The client accepts a reply only from the address that it has named.
    struct iovec data = {"right", 5};
    struct msghdr reply = {&from, length, &data, 1, (struct cmsghdr *)info - 1, CMSG_SPACE(sizeof *info), 0};
    CHECK(sendto(server, "wrong", 5, 0, (void *)&from, length) == 5);
    CHECK(sendmsg(server, &reply, 0) == 5 && reads(client, "right"));
}

CASE(named_datagrams) {
    struct sockaddr_un name = {AF_UNIX, "notify"};
    int server = socket(AF_UNIX, SOCK_DGRAM, 0);
    int client = socket(AF_UNIX, SOCK_DGRAM, 0);
    CHECK(bind(server, (void *)&name, sizeof name) == 0);
    FAILS(connect(socket(AF_UNIX, SOCK_STREAM, 0), (void *)&name, sizeof name), EPROTOTYPE);

    CHECK(sendto(client, "", 0, 0, (void *)&name, sizeof name) == 0);
    CHECK(connect(client, (void *)&name, sizeof name) == 0 && write(client, "up", 2) == 2);
    CHECK(reads(server, "") && reads(server, "up"));

    CHECK(close(server) == 0);
    FAILS(write(client, "x", 1), ECONNREFUSED);
}

CASE(batches_of_messages) {
    int ends[2];
    char bytes[2] = {0};
    struct iovec data = {bytes, sizeof bytes};
    struct mmsghdr one = {{.msg_iov = &data, .msg_iovlen = 1}};
    struct mmsghdr batch[] = {one, one, one};
    CHECK(socketpair(AF_UNIX, SOCK_DGRAM, 0, ends) == 0);
    CHECK(sendmmsg(ends[0], batch, 2, 0) == 2);
    CHECK(recvmmsg(ends[1], batch, 3, MSG_WAITFORONE, NULL) == 2);

    CHECK(sendmmsg(ends[0], batch, 2, 0) == 2);
    pid_t child = fork();
    if (child == 0) exit(usleep(10000) || write(ends[0], "x", 1) != 1);
    CHECK(recvmmsg(ends[1], batch, 3, 0, NULL) == 3 && batch[2].msg_len == 1);
    CHECK(status_of(child) == 0);
}

CASE(splice_moves_bytes) {
    int ends[2], copy[2];
    int client = new_tcp();
    int server = server_for(client, new_tcp());
    CHECK(pipe(ends) == 0 && pipe(copy) == 0);
    CHECK(fcntl(ends[0], F_SETPIPE_SZ, 100000) == 128 << 10);
    FAILS(splice(server, NULL, client, NULL, 9, 0), EINVAL);
    FAILS(splice(ends[0], NULL, server, NULL, 9, SPLICE_F_NONBLOCK), EAGAIN);

    CHECK(write(client, "hello", 5) == 5);
    CHECK(splice(server, NULL, ends[1], NULL, 9, 0) == 5);
    CHECK(tee(ends[0], copy[1], 9, 0) == 5);
    CHECK(splice(ends[0], NULL, server, NULL, 9, 0) == 5 && reads(client, "hello"));

    off64_t offset = 0;
    int file = open("file", O_RDWR | O_CREAT | O_TRUNC, 0666);
    CHECK(splice(copy[0], NULL, file, &offset, 9, 0) == 5 && offset == 5);
    CHECK(splice(file, NULL, ends[1], NULL, 2, 0) == 2);
    CHECK(reads(ends[0], "he") && reads(file, "llo"));
}

CASE(copy_file_range_moves_offsets) {
    int from = open("from", O_RDWR | O_CREAT, 0666);
    int to = open("to", O_RDWR | O_CREAT, 0666);
    off64_t offset = 0;
    CHECK(pwrite(from, "hello", 5, 0) == 5);
    FAILS(copy_file_range(from, NULL, from, &offset, 3, 0), EINVAL);

    CHECK(copy_file_range(from, NULL, to, &offset, 3, 0) == 3 && offset == 3);
    CHECK(reads(from, "lo") && reads(to, "hel"));
    CHECK(copy_file_range(from, NULL, to, NULL, 3, 0) == 0);
}
