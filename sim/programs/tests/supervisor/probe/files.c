// Files, as Linux has them.

CASE(files) {
    int fd = open("a", O_RDWR | O_CREAT | O_EXCL, 0640);
    FAILS(open("a", O_RDWR | O_CREAT | O_EXCL, 0640), EEXIST);
    FAILS(open("a/b", O_RDONLY), ENOTDIR);
    FAILS(open("a/", O_RDONLY), ENOTDIR);
    FAILS(open("missing/../a", O_RDONLY), ENOENT);
    CHECK(write(fd, "hello", 5) == 5 && pwrite(fd, "J", 1, 0) == 1 && fsync(fd) == 0);
    CHECK(lseek(dup(fd), 1, SEEK_SET) == 1 && reads(fd, "ello") && reads(fd, ""));

    int appender = open("a", O_WRONLY | O_APPEND | O_DSYNC);
    CHECK(write(appender, "!", 1) == 1 && reads(fd, "!"));
    FAILS(read(appender, &fd, 1), EBADF);

    struct stat status;
    CHECK(ftruncate(fd, 2) == 0 && posix_fallocate(fd, 0, 3) == 0 && stat("./a", &status) == 0);
    CHECK(status.st_size == 3 && status.st_mode == (S_IFREG | 0640) && status.st_uid == getuid());
    CHECK(rename("a", "b") == 0 && access("a", F_OK) == -1 && unlink("b") == 0);
    char bytes[4];
    CHECK(pread(fd, bytes, 4, 0) == 3 && memcmp(bytes, "Je\0", 3) == 0);
}

CASE(links) {
    struct stat status;
    char target[8];
    CHECK(mkdir("d", 0777) == 0 && write(creat("d/a", 0666), "x", 1) == 1);
    CHECK(link("d/a", "hard") == 0 && stat("hard", &status) == 0 && status.st_nlink == 2);
    CHECK(symlink("d", "soft") == 0 && reads(open("soft/a", O_RDONLY), "x"));
    CHECK(lstat("soft", &status) == 0 && S_ISLNK(status.st_mode) && readlink("soft", target, 8) == 1);

    CHECK(symlink("loop", "loop") == 0 && unlink("d/a") == 0 && reads(open("hard", O_RDONLY), "x"));
    FAILS(open("loop", O_RDONLY), ELOOP);
}

CASE(directories) {
    CHECK(mkdir("d", 0777) == 0 && chdir("d") == 0);
    for (char name[] = "a"; *name <= 'z'; ++*name) CHECK(close(creat(name, 0666)) == 0);
    FAILS(rmdir("../d"), ENOTEMPTY);
    FAILS(mkdir("../d", 0777), EEXIST);

    DIR *directory = opendir(".");
    int count = 0;
    for (struct dirent *entry; (entry = readdir(directory));) count += unlinkat(dirfd(directory), entry->d_name, 0) == 0;
    CHECK(count == 26 && fsync(dirfd(directory)) == 0 && chdir("..") == 0 && rmdir("d") == 0);
    CHECK(readdir(opendir("/proc/self/fd")));
}

CASE(locks) {
    int first = open("a", O_RDWR | O_CREAT, 0666), second = open("a", O_RDWR);
    CHECK(flock(first, LOCK_EX) == 0);
    FAILS(flock(second, LOCK_SH | LOCK_NB), EWOULDBLOCK);
    CHECK(close(first) == 0 && flock(second, LOCK_EX | LOCK_NB) == 0);

    struct flock all = {F_WRLCK, SEEK_SET, 0, 10}, middle = {F_UNLCK, SEEK_SET, 4, 2};
    CHECK(fcntl(second, F_SETLK, &all) == 0 && fcntl(second, F_SETLK, &middle) == 0);
    pid_t child = fork();
    if (child == 0) {
        middle.l_type = F_WRLCK;
        FAILS(fcntl(second, F_SETLK, &all), EAGAIN);
        CHECK(fcntl(second, F_SETLK, &middle) == 0);
        CHECK(fcntl(second, F_GETLK, &all) == 0 && all.l_pid == getppid());
        exit(0);
    }
    CHECK(status_of(child) == 0 && fcntl(second, F_SETLK, &all) == 0);
}

CASE(mappings) {
    int fd = open("a", O_RDWR | O_CREAT, 0666);
    CHECK(write(fd, "one", 3) == 3);
    char *shared = mmap(NULL, 8192, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    char *private = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE, fd, 0);
    shared[0] = 'O';
    private[1] = 'x';
    CHECK(reads(open("a", O_RDONLY), "One") && msync(shared, 4096, MS_SYNC) == 0);
    CHECK(pwrite(fd, "far", 3, 5000) == 3 && memcmp(shared + 5000, "far", 3) == 0);

    sem_t *semaphore = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    CHECK(sem_init(semaphore, 1, 0) == 0);
    if (fork() == 0) {
        usleep(1000);
        shared[2] = 'E';
        exit(sem_post(semaphore));
    }
    CHECK(sem_wait(semaphore) == 0 && shared[2] == 'E');
}

CASE(pipes) {
    static char large[1 << 17];
    int ends[2];
    CHECK(pipe2(ends, O_NONBLOCK) == 0);
    FAILS(read(ends[0], large, 1), EAGAIN);
    CHECK(write(ends[1], large, sizeof large) == 65536 && events_of(ends[1], POLLOUT, 0) == 0);
    CHECK(read(ends[0], large, sizeof large) == 65536);
    CHECK(close(ends[1]) == 0 && events_of(ends[0], POLLIN, 0) == POLLHUP && reads(ends[0], ""));

    CHECK(pipe(ends) == 0);
    pid_t child = fork();
    if (child == 0) exit(close(ends[0]) || write(ends[1], large, sizeof large) < 0 || write(ends[1], large, sizeof large) < 0);
    CHECK(read(ends[0], large, 1) == 1 && close(ends[0]) == 0 && WTERMSIG(status_of(child)) == SIGPIPE);
}

CASE(epoll) {
    int set = epoll_create1(0), counter = eventfd(0, 0);
    struct epoll_event event = {EPOLLIN | EPOLLET, {.u64 = 7}}, found;
    CHECK(epoll_ctl(set, EPOLL_CTL_ADD, counter, &event) == 0 && epoll_wait(set, &found, 1, 1) == 0);
    FAILS(epoll_ctl(set, EPOLL_CTL_ADD, counter, &event), EEXIST);
    FAILS(epoll_ctl(set, EPOLL_CTL_ADD, creat("a", 0666), &event), EPERM);

    for (int edge = 0; edge < 2; edge++) {
        CHECK(eventfd_write(counter, 1) == 0 && events_of(set, POLLIN, 0) == POLLIN);
        CHECK(epoll_wait(set, &found, 1, 0) == 1 && found.data.u64 == 7 && epoll_wait(set, &found, 1, 0) == 0);
    }

    event.events = EPOLLIN | EPOLLONESHOT;
    CHECK(epoll_ctl(set, EPOLL_CTL_MOD, counter, &event) == 0);
    CHECK(epoll_wait(set, &found, 1, 0) == 1 && epoll_wait(set, &found, 1, 0) == 0);

    fd_set readable;
    FD_ZERO(&readable);
    FD_SET(counter, &readable);
    CHECK(select(counter + 1, &readable, NULL, NULL, NULL) == 1);
}
