// What is only reserved costs nothing, and what is used has a limit.

#define MIB (1L << 20)
#define GIB (1L << 30)

static char *map_or_fail(size_t length, int access, int flags, int fd, off_t offset) {
    char *start = mmap(NULL, length, access, flags, fd, offset);
    CHECK(start != MAP_FAILED);
    return start;
}

static int byte_at(int fd, off_t offset) {
    unsigned char byte;
    return pread(fd, &byte, 1, offset) == 1 ? byte : -1;
}

static int file_of_length(const char *name, off_t length) {
    int fd = open(name, O_RDWR | O_CREAT, 0666);
    CHECK(ftruncate(fd, length) == 0);
    return fd;
}

CASE(sparse_file) {
    int fd = file_of_length("sparse", 64 * GIB);
    CHECK(pwrite(fd, "ab", 2, 100 * GIB - 1) == 2);
    CHECK(lseek(fd, 0, SEEK_END) == 100 * GIB + 1);
    CHECK(byte_at(fd, 80 * GIB) == 0);
    CHECK(byte_at(fd, 100 * GIB) == 'b');

    char *all = map_or_fail(100 * GIB, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    CHECK(all[100 * GIB - 1] == 'a');
    all[50 * GIB] = 'c';
    CHECK(fsync(fd) == 0);
    CHECK(byte_at(fd, 50 * GIB) == 'c');

    CHECK(ftruncate(fd, 100 * GIB - 1) == 0);
    CHECK(ftruncate(fd, 200 * GIB) == 0);
    CHECK(byte_at(fd, 100 * GIB - 1) == 0);
}

// A runtime that never has writable code: it reserves a view of a memfd, and writes through another.
CASE(double_mapping) {
    int fd = memfd_create("code", 0);
    CHECK(ftruncate(fd, 2 * GIB) == 0);
    char *code = map_or_fail(GIB, PROT_NONE, MAP_SHARED, fd, GIB);
    CHECK(mprotect(code, 4096, PROT_READ | PROT_EXEC) == 0);

    for (char result = 1; result < 4; result++) {
        char *text = map_or_fail(4096, PROT_READ | PROT_WRITE, MAP_SHARED, fd, GIB);
        // mov eax, result; ret
        memcpy(text, (char[]){0xb8, result, 0, 0, 0, 0xc3}, 6);
        CHECK(munmap(text, 4096) == 0);
        CHECK(((int (*)(void))code)() == result);
    }
}

CASE(untouched_memory) {
    for (int count = 0; count < 8; count++) {
        *map_or_fail(GIB, PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0) = 1;
    }
    *map_or_fail(64 * GIB, PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0) = 1;
}

// More than the host has, without MAP_NORESERVE.
CASE(overcommitted_memory) {
    *map_or_fail(900 * GIB, PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0) = 1;
    CHECK(mprotect(map_or_fail(900 * GIB, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0), 900 * GIB, PROT_WRITE) == 0);
}

static sem_t is_mapped;

static void *store_after_mprotect(void *view) {
    CHECK(sem_wait(&is_mapped) == 0);
    CHECK(mprotect(*(char **)view, 4096, PROT_READ | PROT_WRITE) == 0);
    **(char **)view = 't';
    return NULL;
}

CASE(mapping_made_writable) {
    // The thread is older than the mapping.
    char *view;
    pthread_t thread;
    CHECK(sem_init(&is_mapped, 0, 0) == 0);
    CHECK(pthread_create(&thread, NULL, store_after_mprotect, &view) == 0);
    int fd = file_of_length("protected", 8 * GIB);
    view = map_or_fail(4096, PROT_READ, MAP_SHARED, fd, 4 * GIB);
    CHECK(sem_post(&is_mapped) == 0);
    CHECK(pthread_join(thread, NULL) == 0);
    CHECK(byte_at(fd, 4 * GIB) == 't');

    int inherited = file_of_length("inherited", 4096);
    view = map_or_fail(4096, PROT_READ, MAP_SHARED, inherited, 0);
    pid_t child = fork();
    if (child == 0) {
        CHECK(mprotect(view, 4096, PROT_WRITE) == 0);
        *view = 'c';
        _exit(0);
    }
    CHECK(status_of(child) == 0);
    CHECK(byte_at(inherited, 0) == 'c');

    int read_only = open("inherited", O_RDONLY);
    FAILS(mprotect(map_or_fail(4096, PROT_READ, MAP_SHARED, read_only, 0), 4096, PROT_WRITE), EACCES);
    view = map_or_fail(4096, PROT_READ, MAP_PRIVATE, read_only, 0);
    CHECK(mprotect(view, 4096, PROT_WRITE) == 0);
    *view = 'p';
    CHECK(byte_at(inherited, 0) == 'c');
}

// What the case above has left on the disk.
CASE(stores_after_mprotect) {
    int fd = open("protected", O_RDONLY);
    CHECK(byte_at(fd, 4 * GIB) == 't');
    CHECK(lseek(fd, 0, SEEK_END) == 8 * GIB);
    CHECK(byte_at(open("inherited", O_RDONLY), 0) == 'c');
}

// Each start adds logs, which it preallocates in the three usual ways.
CASE(preallocated_logs) {
    for (int count = 0; count < 30; count++) {
        char name[] = "log-XXXXXX";
        int fd = mkstemp(name);
        // A fault may fill the disk.
        if (write(fd, "header", 6) < 0) break;
        int result = count % 3 == 0   ? pwrite(fd, "", 1, 64 * MIB - 1)
                     : count % 3 == 1 ? ftruncate(fd, 64 * MIB)
                                      : fallocate(fd, 0, 0, 64 * MIB);
        CHECK(result >= 0 || errno == ENOSPC);
        fsync(fd);
    }
}

// It stops at 2 GiB, so that a broken limit fails the test and spares the host.
CASE(touch_memory) {
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, wait_forever, NULL) == 0);
    memset(map_or_fail(2 * GIB, PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0), 1, 2 * GIB);
}

// No process ever has more than 1 MiB of it.
CASE(touch_memfd) {
    int fd = memfd_create("large", 0);
    CHECK(ftruncate(fd, 2 * GIB) == 0);
    for (off_t offset = 0; offset < 2 * GIB; offset += MIB) {
        char *window = map_or_fail(MIB, PROT_WRITE, MAP_SHARED, fd, offset);
        CHECK(munmap(memset(window, 1, MIB), MIB) == 0);
    }
}

CASE(share_memory_by_forks) {
    memset(map_or_fail(24 * MIB, PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0), 1, 24 * MIB);
    for (int count = 0; count < 8; count++) {
        if (fork() == 0) wait_forever(NULL);
    }
    // The calls take the real time of several samples.
    for (int count = 0; count < 10000; count++) CHECK(syscall(SYS_getppid) > 0);
}

CASE(fill_disk_through_mapping) {
    memset(map_or_fail(2 * MIB, PROT_WRITE, MAP_SHARED, file_of_length("mapped", 2 * MIB), 0), 1, 2 * MIB);
    sleep(3);
}

CASE(many_files) {
    for (int count = 0; count < 5000; count++) {
        char name[16];
        sprintf(name, "%d", count);
        CHECK(mknod(name, S_IFREG | 0666, 0) == 0);
    }
}

CASE(crash_without_descriptors) {
    CHECK(dup2(0, 16383) == 16383);
    FAILS(fcntl(0, F_DUPFD, 16383), EMFILE);
    puts("done");
    usleep(500000);
    abort();
}
