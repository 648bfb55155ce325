// Each of these cases prepares its files and waits for a crash. Its second start prints what is left.

static int is_restart(void) {
    int marker = open("started", O_WRONLY | O_CREAT | O_EXCL, 0666);
    CHECK(marker < 0 || fsync(open(".", O_RDONLY)) == 0);
    return marker < 0;
}

static void conclude(int holds) {
    puts(holds ? "result: yes" : "result: no");
    exit(0);
}

static int has_byte(const char *path, long at, char expected) {
    char byte;
    return pread(open(path, O_RDONLY), &byte, 1, at) == 1 && byte == expected;
}

static char *map_durable_file(long length) {
    int fd = open("store", O_RDWR | O_CREAT, 0666);
    CHECK(ftruncate(fd, 1 << 20) == 0 && fsync(fd) == 0);
    return mmap(NULL, length, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
}

CASE(write_survives) {
    if (is_restart()) conclude(has_byte("store", 0, 'n'));
    CHECK(write(creat("store", 0666), "n", 1) == 1);
}

CASE(store_to_a_mapping_survives) {
    if (is_restart()) conclude(has_byte("store", 0, 'n'));
    *map_durable_file(4096) = 'n';
}

CASE(msync_of_a_moved_mapping_survives) {
    if (is_restart()) conclude(has_byte("store", 0, 'n'));
    char *pages = mremap(map_durable_file(4096), 4096, 1 << 20, MREMAP_MAYMOVE);
    *pages = 'n';
    CHECK(msync(pages, 1, MS_SYNC) == 0);
}

CASE(page_beside_an_msync_survives) {
    if (is_restart()) conclude(has_byte("store", 8192, 'n'));
    char *pages = map_durable_file(1 << 20);
    pages[0] = pages[8192] = 'n';
    CHECK(msync(pages, 4096, MS_SYNC) == 0);
}

CASE(page_beside_a_synchronous_write_survives) {
    if (is_restart()) {
        CHECK(has_byte("store", 0, 'n'));
        conclude(has_byte("store", 8192, 'n'));
    }
    map_durable_file(1);
    CHECK(pwrite(open("store", O_WRONLY), "n", 1, 8192) == 1 && write(open("store", O_WRONLY | O_DSYNC), "n", 1) == 1);
}

CASE(replaced_file_is_old_or_new) {
    if (is_restart()) conclude(has_byte("store", 0, 'o') || has_byte("store", 0, 'n'));
    CHECK(write(open("store", O_WRONLY | O_CREAT | O_SYNC, 0666), "o", 1) == 1 && fsync(open(".", O_RDONLY)) == 0);
    CHECK(write(creat("next", 0666), "n", 1) == 1 && rename("next", "store") == 0);
}

CASE(renamed_directory_has_its_files) {
    struct dirent **entries;
    if (is_restart()) conclude(scandir(access("old", F_OK) == 0 ? "old" : "new", &entries, NULL, NULL) == 3);
    CHECK(mkdir("old", 0777) == 0 && creat("old/a", 0666) >= 0);
    sync();
    CHECK(rename("old", "new") == 0);
}

CASE(state_of_the_kernel_survives) {
    struct timespec now;
    CHECK(clock_gettime(CLOCK_MONOTONIC, &now) == 0);
    if (is_restart()) {
        int has_lock = access("/tmp/lock", F_OK) == 0;
        CHECK((shmget(7, 0, 0) >= 0) == has_lock && (getpid() != stat_of("pid").st_size) == has_lock);
        CHECK((now.tv_sec > stat_of("clock").st_size) == has_lock);
        conclude(has_lock);
    }

    CHECK(creat("/tmp/lock", 0666) >= 0 && shmget(7, 1, IPC_CREAT) >= 0);
    CHECK(ftruncate(creat("pid", 0666), getpid()) == 0 && ftruncate(creat("clock", 0666), now.tv_sec) == 0);
    sync();
}

// This one meets a full disk, and no crash.
CASE(reserved_space_takes_writes) {
    struct statfs disk;
    int fd = creat("log", 0666);
    CHECK(fallocate(fd, 0, 0, 8192) == 0 && sleep(3) == 0 && statfs(".", &disk) == 0 && disk.f_bavail == 0);
    FAILS(fallocate(fd, 0, 0, 1 << 20), ENOSPC);

    int is_short = write(fd, megabyte, sizeof megabyte) == 8192;
    FAILS(write(fd, megabyte, 1), ENOSPC);
    conclude(is_short);
}
