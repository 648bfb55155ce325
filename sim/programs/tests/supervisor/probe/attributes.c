// The modes, the times and the kinds of files.

static struct stat stat_of(const char *path) {
    struct stat status;
    CHECK(lstat(path, &status) == 0);
    return status;
}

static long nanos_of(struct timespec time) {
    return time.tv_sec * 1000000000 + time.tv_nsec;
}

// Root may do anything, so a real run becomes another user.
static void drop_privileges(void) {
    if (getuid() == 0) CHECK(chown(".", 65534, 65534) == 0 && setgid(65534) == 0 && setuid(65534) == 0);
}

CASE(file_times) {
    int fd = creat("a", 0666);
    struct stat before = stat_of("a"), directory = stat_of(".");
    CHECK(usleep(30000) == 0 && fchmod(fd, 0600) == 0 && mkdir("d", 0777) == 0);
    CHECK(nanos_of(stat_of("a").st_ctim) > nanos_of(before.st_ctim));
    CHECK(nanos_of(stat_of("a").st_mtim) == nanos_of(before.st_mtim));
    CHECK(nanos_of(stat_of(".").st_mtim) > nanos_of(directory.st_mtim));

    CHECK(futimens(fd, NULL) == 0 && nanos_of(stat_of("a").st_mtim) > nanos_of(before.st_mtim));
    CHECK(syscall(SYS_utime, "a", (long[]){3, 4}) == 0 && stat_of("a").st_mtime == 4);
    CHECK(syscall(SYS_utimes, "a", (long[]){5, 6, 7, 8}) == 0 && nanos_of(stat_of("a").st_mtim) == 7000008000);
    CHECK(utimensat(AT_FDCWD, "a", (struct timespec[]){{0, UTIME_OMIT}, {9, 1}}, 0) == 0);
    CHECK(stat_of("a").st_atime == 5 && nanos_of(stat_of("a").st_mtim) == 9000000001);
    FAILS(futimens(fd, ((struct timespec[]){{0, -1}, {0, 0}})), EINVAL);
}

CASE(file_modes) {
    drop_privileges();
    int fd = creat("sealed", 0444);
    CHECK(write(fd, "x", 1) == 1);
    FAILS(open("sealed", O_RDWR), EACCES);
    FAILS(truncate("sealed", 0), EACCES);
    FAILS(syscall(SYS_faccessat, AT_FDCWD, "sealed", W_OK), EACCES);

    CHECK(mkdirat(AT_FDCWD, "d", 0700) == 0 && creat("d/a", 0666) >= 0 && chmod("d", 0500) == 0);
    FAILS(creat("d/b", 0666), EACCES);
    FAILS(unlink("d/a"), EACCES);
    CHECK(mkdir("e", 0700) == 0);
    FAILS(rename("d", "e/d"), EACCES);
    CHECK(fchmodat(AT_FDCWD, "d", 0600, 0) == 0);
    FAILS(access("d/a", F_OK), EACCES);
    CHECK(chmod("d", 0700) == 0);

    CHECK(chown("d", getuid(), -1) == 0 && fchown(fd, -1, getgid()) == 0);
    FAILS(lchown("d", 0, -1), EPERM);
    FAILS(fchownat(AT_FDCWD, "missing", -1, -1, 0), ENOENT);
    CHECK(umask(077) >= 0 && syscall(SYS_mknod, "plain", 0666, 0) == 0 && stat_of("plain").st_mode == (S_IFREG | 0600));
}

CASE(flags_of_names) {
    char text[PATH_MAX];
    CHECK(symlinkat("a", AT_FDCWD, "soft") == 0 && readlinkat(AT_FDCWD, "soft", text, 8) == 1);
    CHECK(syscall(SYS_faccessat2, AT_FDCWD, "soft", F_OK, AT_SYMLINK_NOFOLLOW) == 0);
    CHECK(syscall(SYS_open, "soft", O_CREAT, 0666) >= 0);
    CHECK(linkat(AT_FDCWD, "soft", AT_FDCWD, "hard", AT_SYMLINK_FOLLOW) == 0 && S_ISREG(stat_of("hard").st_mode));
    FAILS(renameat2(AT_FDCWD, "a", AT_FDCWD, "soft", RENAME_NOREPLACE), EEXIST);
    FAILS(rename("a", "b/"), ENOTDIR);
    FAILS(read(open("a", O_PATH), text, 1), EBADF);

    struct stat status;
    CHECK(syscall(SYS_lstat, "soft", &status) == 0 && S_ISLNK(status.st_mode));
    FAILS(syscall(SYS_stat, "a", NULL), EFAULT);
    FAILS(syscall(SYS_fstat, 99, &status), EBADF);

    // The working directory follows a rename.
    int top = open(".", O_RDONLY);
    CHECK(mkdir("old", 0777) == 0 && chdir("old") == 0 && mkdir("inner", 0777) == 0);
    CHECK(renameat(top, "old", top, "new") == 0 && access("inner", F_OK) == 0);
    CHECK(strcmp(basename(getcwd(text, sizeof text)), "new") == 0 && fchdir(top) == 0 && access("new", F_OK) == 0);
}

CASE(vectors_and_descriptors) {
    char bytes[4] = "";
    struct iovec out[] = {{"a", 1}, {"b", 1}}, in = {bytes, 4};
    int fd = memfd_create("a", 0), file = open("a", O_RDWR | O_CREAT, 0666), ends[2];
    CHECK(writev(fd, out, 2) == 2 && pwritev(fd, out, 1, 2) == 1 && pwritev2(fd, out, 1, 3, RWF_DSYNC) == 1);
    CHECK(preadv(fd, &in, 1, 0) == 4 && memcmp(bytes, "abaa", 4) == 0);
    CHECK(preadv2(fd, &in, 1, 1, 0) == 3 && readv(fd, &in, 1) == 2);
    CHECK(sendfile(file, fd, &(off_t){1}, 9) == 3 && fdatasync(file) == 0);

    CHECK(syscall(SYS_pipe, ends) == 0 && posix_fadvise(ends[0], 0, 0, POSIX_FADV_RANDOM) == ESPIPE);
    CHECK(readahead(file, 0, 1) == 0 && sync_file_range(file, 0, 0, SYNC_FILE_RANGE_WRITE) == 0);
    FAILS(syncfs(99), EBADF);

    CHECK(read(open("/dev/zero", O_RDONLY), megabyte, sizeof megabyte) == sizeof megabyte);

    eventfd_t count;
    CHECK(eventfd_read(syscall(SYS_eventfd, 3), &count) == 0 && count == 3);

    CHECK(dup2(fd, 50) == 50 && dup3(fd, 51, O_CLOEXEC) == 51 && fcntl(51, F_GETFD) == FD_CLOEXEC);
    CHECK(ioctl(51, FIONCLEX) == 0 && fcntl(51, F_GETFD) == 0 && syscall(SYS_close_range, 50, 51, 0) == 0);
    FAILS(close(51), EBADF);

    struct statfs by_path, by_descriptor;
    CHECK(statfs(".", &by_path) == 0 && fstatfs(file, &by_descriptor) == 0 && by_path.f_type == by_descriptor.f_type);
    if (by_path.f_type == EXT4_SUPER_MAGIC) FAILS(pwrite(open("a", O_WRONLY | O_DIRECT), bytes, 4, 3), EINVAL);
}

CASE(fifos) {
    CHECK(mkfifo("fifo", 0666) == 0 && S_ISFIFO(stat_of("fifo").st_mode));
    FAILS(open("fifo", O_WRONLY | O_NONBLOCK), ENXIO);
    int early = open("fifo", O_RDONLY | O_NONBLOCK);
    CHECK(reads(early, "") && events_of(early, POLLIN, 0) == 0 && close(early) == 0);

    pid_t child = fork();
    if (child == 0) exit(write(open("fifo", O_WRONLY), "up", 2) != 2);
    int fd = open("fifo", O_RDONLY);
    CHECK(status_of(child) == 0 && reads(fd, "up") && reads(fd, "") && events_of(fd, POLLIN, 0) == POLLHUP);
}

static int lock_holders[2];

static void *upgrade_lock(void *index) {
    CHECK(flock(lock_holders[(long)index], LOCK_EX) == 0 && close(lock_holders[(long)index]) == 0);
    return NULL;
}

CASE(two_upgrades_of_a_lock) {
    for (int index = 0; index < 2; index++) CHECK(flock(lock_holders[index] = creat("lock", 0666), LOCK_SH) == 0);
    run_threads(2, upgrade_lock);
}

CASE(lock_on_a_file_of_the_host) {
    CHECK(flock(open("/proc/self/exe", O_RDONLY), LOCK_SH) == 0);
    FAILS(flock(open("/proc/self/exe", O_RDONLY), LOCK_EX | LOCK_NB), EWOULDBLOCK);
}

// Only for the supervisor, because most real disks have them.
CASE(extended_attributes) {
    int fd = creat("a", 0666);
    FAILS(setxattr("a", "user.by_path", "", 0, 0), ENOTSUP);
    FAILS(lsetxattr("a", "user.by_link", "", 0, 0), ENOTSUP);
    FAILS(fsetxattr(fd, "user.by_descriptor", "", 0, 0), ENOTSUP);
    FAILS(fsetxattr(fd, "system.posix_acl_access", "", 0, 0), ENOTSUP);
}

CASE(private_memory) {
    char *page = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    *page = 'x';
    page = mremap(page, 4096, 1 << 20, MREMAP_MAYMOVE);
    CHECK(mprotect(page, 4096, PROT_READ | PROT_WRITE | PROT_EXEC) == 0);
    CHECK(*page == 'x' && madvise(page, 4096, MADV_FREE) == 0 && sysconf(_SC_AVPHYS_PAGES) < sysconf(_SC_PHYS_PAGES));
}

CASE(many_mappings_in_turn) {
    for (int number = 0; number < 300; number++) {
        char name[16];
        sprintf(name, "%d", number);
        int fd = open(name, O_RDWR | O_CREAT, 0666);
        CHECK(ftruncate(fd, 1) == 0);

        char *page = mmap(NULL, 1, PROT_WRITE, MAP_SHARED, fd, 0);
        *page = 'x';
        unsigned char resident;
        CHECK(mincore(page, 1, &resident) == 0 && resident == 1 && munmap(page, 1) == 0 && close(fd) == 0);
    }
    CHECK(reads(open("0", O_RDONLY), "x"));
}
