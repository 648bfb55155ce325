// Programs that meet faults, limits and refusals.

static void replace_repeatedly(int syncs) {
    int fd = open("state", O_RDONLY);
    int is_whole = fd < 0 || reads(fd, "whole");
    CHECK(is_whole);
    puts("done");

    for (;; usleep(100000)) {
        fd = creat("next", 0666);
        CHECK(write(fd, "whole", 5) == 5 && (!syncs || (syncs == 1 ? fsync(fd) : syncfs(fd)) == 0) && close(fd) == 0);
        CHECK(rename("next", "state") == 0);
    }
}

CASE(replace_without_fsync) {
    replace_repeatedly(0);
}

CASE(replace_with_fsync) {
    replace_repeatedly(1);
}

CASE(replace_with_syncfs) {
    replace_repeatedly(2);
}

// Counts in a mapping, and records each count in the length of another file.
static void count_in_mapping(int syncs) {
    int fd = open("counter", O_RDWR | O_CREAT, 0666), record = open("record", O_RDWR | O_CREAT, 0666);
    CHECK(ftruncate(fd, 4096) == 0 && fsync(fd) == 0);
    long *mapped = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    long acknowledged = lseek(record, 0, SEEK_END);
    CHECK(*mapped >= acknowledged);
    puts("done");

    for (;; usleep(100000)) {
        ++*mapped;
        CHECK(!syncs || msync(mapped, 4096, MS_SYNC) == 0);
        CHECK(ftruncate(record, *mapped) == 0 && fsync(record) == 0);
    }
}

CASE(mapping_without_msync) {
    count_in_mapping(0);
}

CASE(mapping_with_msync) {
    count_in_mapping(1);
}

static void *sync_in_background(void *fd) {
    CHECK(fsync((long)fd) == 0);
    return NULL;
}

// Takes a write for durable that it has made during an fsync.
CASE(write_during_fsync) {
    long fd = open("log", O_RDWR | O_CREAT | O_APPEND, 0666), record = open("record", O_RDWR | O_CREAT, 0666);
    long acknowledged = lseek(record, 0, SEEK_END);
    CHECK(lseek(fd, 0, SEEK_END) >= acknowledged);
    puts("done");

    for (pthread_t thread;; usleep(100000)) {
        CHECK(pthread_create(&thread, NULL, sync_in_background, (void *)fd) == 0 && usleep(1) == 0);
        CHECK(write(fd, "x", 1) == 1 && pthread_join(thread, NULL) == 0);
        CHECK(ftruncate(record, lseek(fd, 0, SEEK_END)) == 0 && fsync(record) == 0);
    }
}

CASE(abort_on_sigterm) {
    signal(SIGTERM, (void (*)(int))abort);
}

// Exceeds a limit, unlike an exit before it is ready, so that the error has the logs of all nodes.
CASE(late_failure) {
    sleep(1);
    while (counter == 0) continue;
}

CASE(refusals) {
    FAILS(creat(getenv("TARGET"), 0666), EROFS);
    FAILS(syscall(SYS_io_setup, 1, NULL), ENOSYS);
    FAILS(connected_to(address_of("127.0.0.1", getenv("PORT")), SOCK_STREAM), ECONNREFUSED);
    FAILS(connected_to(address_of("10.0.0.99", "1"), SOCK_STREAM), ENETUNREACH);
}

CASE(segfault) {
    *(volatile int *)8 = 1;
}

CASE(spin) {
    while (counter == 0) continue;
}

CASE(busy) {
    for (;;) getppid();
}

CASE(fork_without_end) {
    for (;;) fork();
}

static char megabyte[1 << 20];

CASE(fill_disk) {
    for (int fd = creat("large", 0666);;) CHECK(write(fd, megabyte, sizeof megabyte) > 0);
}

CASE(fill_log) {
    memset(megabyte, 'x', sizeof megabyte);
    for (;;) CHECK(write(1, megabyte, sizeof megabyte) > 0);
}

CASE(memory_and_descriptors) {
    CHECK(mmap(NULL, 1L << 40, PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0) == MAP_FAILED);
    CHECK(dup2(0, 16383) == 16383);
    FAILS(fcntl(0, F_DUPFD, 16383), EMFILE);
}

static void execute_without_ptrace(char **command) {
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_ptrace, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EPERM),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {4, code};
    CHECK(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0 && prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter) == 0);
    CHECK(execv(command[0], command) == 0);
}
