// The listings of `/proc`, and the links of descriptors.

// Checks that the numbers in a directory ascend, and returns the last.
static long last_of_ascending(const char *path) {
    DIR *directory = opendir(path);
    long last = -1;
    CHECK(directory);
    for (struct dirent *entry; (entry = readdir(directory));) {
        if (!isdigit(entry->d_name[0])) continue;
        CHECK(atol(entry->d_name) > last);
        last = atol(entry->d_name);
    }
    CHECK(closedir(directory) == 0);
    return last;
}

// Returns the type that a listing gives a name, or -1.
static int listed_type(const char *path, const char *name) {
    DIR *directory = opendir(path);
    int type = -1;
    CHECK(directory);
    for (struct dirent *entry; (entry = readdir(directory));) {
        if (strcmp(entry->d_name, name) == 0) type = entry->d_type;
    }
    CHECK(closedir(directory) == 0);
    return type;
}

CASE(proc_lists_numbers_in_order) {
    CHECK(dup2(1, 20) == 20 && dup2(1, 100) == 100);
    CHECK(last_of_ascending("/dev/fd") >= 100 && last_of_ascending("/proc/self/fdinfo") >= 100);
    CHECK(last_of_ascending("/proc") >= getpid() && last_of_ascending("/proc/self/task") == getpid());
}

CASE(proc_lists_the_files_of_the_machine) {
    const char *files[] = {"cpuinfo", "filesystems", "loadavg", "meminfo", "stat", "uptime", "version", "vmstat"};
    for (size_t index = 0; index < sizeof files / sizeof *files; index++) CHECK(listed_type("/proc", files[index]) == DT_REG);
    CHECK(listed_type("/proc", "self") == DT_LNK && listed_type("/proc", "thread-self") == DT_LNK);
    CHECK(listed_type("/proc", "sys") == DT_DIR && listed_type("/proc/sys", "kernel") == DT_DIR);
    CHECK(listed_type("/proc/sys/kernel", "pid_max") == DT_REG && listed_type("/proc", "kernel") == -1);
}

// Checks that a descriptor is a link to its file. The text ends with a pattern, in which `%lu` is the number of the inode.
static void check_descriptor_link(int fd, const char *pattern) {
    char path[32], text[PATH_MAX] = "", expected[64];
    struct stat link, behind, file;
    sprintf(path, "/proc/self/fd/%d", fd);
    CHECK(lstat(path, &link) == 0 && stat(path, &behind) == 0 && fstat(fd, &file) == 0);
    CHECK(S_ISLNK(link.st_mode) && behind.st_mode == file.st_mode);
    CHECK(listed_type("/proc/self/fd", strrchr(path, '/') + 1) == DT_LNK);
    FAILS(open(path, O_RDONLY | O_NOFOLLOW), ELOOP);

    ssize_t length = sprintf(expected, pattern, file.st_ino);
    CHECK(readlink(path, text, sizeof text - 1) >= length && strcmp(text + strlen(text) - length, expected) == 0);
}

CASE(proc_links_every_descriptor) {
    int ends[2], removed = creat("removed", 0666);
    CHECK(pipe(ends) == 0 && unlink("removed") == 0);
    check_descriptor_link(1, "pipe:[%lu]");
    check_descriptor_link(ends[0], "pipe:[%lu]");
    check_descriptor_link(socket(AF_UNIX, SOCK_STREAM, 0), "socket:[%lu]");
    check_descriptor_link(eventfd(0, 0), "anon_inode:[eventfd]");
    check_descriptor_link(epoll_create1(0), "anon_inode:[eventpoll]");
    check_descriptor_link(open("/dev/null", O_RDONLY), "/dev/null");
    check_descriptor_link(open("/etc/passwd", O_RDONLY), "/etc/passwd");
    check_descriptor_link(open("/proc/uptime", O_RDONLY), "/proc/uptime");
    check_descriptor_link(removed, "/removed (deleted)");
    check_descriptor_link(memfd_create("name", 0), "/memfd:name (deleted)");
    check_descriptor_link(memfd_create("", 0), "/memfd: (deleted)");

    char path[32], byte;
    sprintf(path, "/dev/fd/%d", ends[1]);
    CHECK(write(open(path, O_WRONLY), "x", 1) == 1 && read(ends[0], &byte, 1) == 1);
}

static void check_only_child(pid_t child) {
    char expected[32];
    sprintf(expected, "%d ", child);
    CHECK(reads(open("/proc/thread-self/children", O_RDONLY), expected));
}

static void *fork_and_find_child(void *child) {
    pid_t id = fork();
    if (id == 0) _exit(0);
    check_only_child(*(pid_t *)child = id);
    return NULL;
}

CASE(proc_lists_the_children_of_each_thread) {
    // A real kernel has the file only with `CONFIG_PROC_CHILDREN`.
    if (!file_has("/proc/cpuinfo", "simulated") && access("/proc/thread-self/children", F_OK) != 0) return;
    FAILS(access("/proc/self/children", F_OK), ENOENT);
    CHECK(listed_type("/proc/thread-self", "children") == DT_REG);

    pid_t own, inherited;
    pthread_t thread;
    fork_and_find_child(&own);
    CHECK(pthread_create(&thread, NULL, fork_and_find_child, &inherited) == 0 && pthread_join(thread, NULL) == 0);

    // A join may return before the thread has handed its children over.
    while (sum_of_lines("/proc/self/status", "Threads:") > 1) CHECK(usleep(1000) == 0);
    CHECK(waitpid(own, NULL, 0) == own);
    check_only_child(inherited);
}

CASE(processor_flags_agree_with_cpuid) {
    unsigned eax, ebx, ecx, edx;
    CHECK(__get_cpuid_count(7, 0, &eax, &ebx, &ecx, &edx));
    CHECK(file_has("/proc/cpuinfo", " lm ") && file_has("/proc/cpuinfo", " sse2 "));
    CHECK(file_has("/proc/cpuinfo", " bmi2") == ((ebx & bit_BMI2) != 0));
}

CASE(socket_for_device_events) {
    // The protocol is `NETLINK_KOBJECT_UEVENT`.
    FAILS(socket(AF_NETLINK, SOCK_RAW, 15), EPROTONOSUPPORT);
}
