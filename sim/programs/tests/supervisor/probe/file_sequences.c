// Seeded random sequences of calls on files, each in a directory of its own. FIRST and COUNT select the seeds.
//
// A sequence has two halves, and the simulated power fails between them. The second start then saves the surviving trees
// in the file `trees`, from which a real run builds its own.

enum { FILE_CALLS = 40, FILE_SLOTS = 3, MAX_FILE_BYTES = 1 << 16 };

static unsigned short file_random[3];
static int file_slots[FILE_SLOTS];
static FILE *file_results;

#define DRAW_FROM(list) (list[nrand48(file_random) % (sizeof list / sizeof *list)])

static long checksum_of(const char *bytes, long length) {
    long sum = length;
    for (long index = 0; index < length; index++) sum = (31 * sum + bytes[index]) % 1000003;
    return sum;
}

// Sums up a status without what depends on the file system, such as the size of a directory.
static long summary_of(int result, struct stat *status) {
    if (result < 0) return -1;
    return S_ISDIR(status->st_mode) ? status->st_mode : (status->st_size * 100 + status->st_nlink) * 100000 + status->st_mode;
}

static long listing_of(const char *path) {
    struct dirent **entries;
    long count = scandir(path, &entries, NULL, alphasort), sum = count;
    for (long index = 0; index < count; index++) sum += checksum_of(entries[index]->d_name, strlen(entries[index]->d_name));
    return sum;
}

static long reopen(int *slot, const char *path, int flags) {
    struct stat status;
    int fd = open(path, flags, 0666);
    if (fd < 0) return -1;

    // The offsets of a directory depend on the file system.
    CHECK(fstat(fd, &status) == 0);
    close(S_ISDIR(status.st_mode) ? fd : *slot);
    if (!S_ISDIR(status.st_mode)) *slot = fd;
    return 0;
}

// Versions of Linux differ in which error comes first if a rename has a trailing slash and a further fault.
static char *without_slash(const char *path) {
    return strndup(path, strlen(path) - (path[strlen(path) - 1] == '/'));
}

static void make_file_call(void) {
    static const char *paths[] = {"a", "a", "b", "b", "c", "d", "d", "d/a", "d/b", "d/d", "a/a", "a/", "d/", "d/.", "b/a/a"};
    static const int modes[] = {O_RDONLY, O_WRONLY, O_RDWR, O_RDWR}, permissions[] = {0600, 0644, 0444, 0700};
    static const int options[] = {0, O_CREAT, O_CREAT, O_CREAT | O_EXCL, O_CREAT | O_APPEND, O_TRUNC, O_NOFOLLOW, O_DIRECTORY};
    static const long offsets[] = {0, 0, 1, 7, 600, 5000, -1}, lengths[] = {0, 1, 9, 700};

    const char *path = DRAW_FROM(paths), *other = DRAW_FROM(paths);
    int *slot = &DRAW_FROM(file_slots), fd = *slot, mode = DRAW_FROM(modes), flags = mode | DRAW_FROM(options);
    long offset = DRAW_FROM(offsets), length = DRAW_FROM(lengths), result;
    char bytes[700];
    struct stat status;
    memset(bytes, 'a' + nrand48(file_random) % 26, sizeof bytes);

#define MAKE(call) result = (call), name = #call; break
    const char *name;
    switch (nrand48(file_random) % 30) {
    case 0: case 1: MAKE(mkdir(path, 0777));
    case 2: MAKE(rmdir(path));
    case 3: MAKE(unlink(path));
    case 4: case 5: MAKE(rename(without_slash(path), without_slash(other)));
    case 6: MAKE(link(path, other));
    case 7: MAKE(symlink(DRAW_FROM(((char *[]){"a", "b", "d", "d/a"})), path));
    case 8: MAKE(checksum_of(bytes, readlink(path, bytes, length)));
    case 9: MAKE(summary_of(stat(path, &status), &status));
    case 10: MAKE(summary_of(lstat(path, &status), &status));
    case 11: MAKE(summary_of(fstat(fd, &status), &status));
    case 12: MAKE(listing_of(path));
    case 13: MAKE(truncate(path, offset));
    case 14: MAKE(ftruncate(fd, offset));
    case 15: MAKE(fallocate(fd, 0, offset, length));
    case 16: MAKE(write(fd, bytes, length));
    case 17: MAKE(pwrite(fd, bytes, length, offset));
    case 18: MAKE(checksum_of(bytes, read(fd, bytes, length)));
    case 19: MAKE(checksum_of(bytes, pread(fd, bytes, length, offset)));
    case 20: MAKE(lseek(fd, offset, length % 4 + (length > 9) * SEEK_END));
    case 21: MAKE(fchmod(fd, DRAW_FROM(permissions)));
    case 22: MAKE(access(path, length % 2 ? W_OK : X_OK));
    case 23: MAKE(flock(fd, LOCK_NB | DRAW_FROM(((int[]){LOCK_SH, LOCK_EX, LOCK_UN}))));
    default: MAKE(reopen(slot, path, flags));
    }

    const char *error = result < 0 ? strerror(errno) : "";
    fprintf(file_results, "%s, with %s %s %ld %#o %ld %ld = %ld %s\n", name, path, other, slot - file_slots, flags, offset, length, result, error);
}

static void run_half(int half) {
    long first = atol(getenv("FIRST")), count = atol(getenv("COUNT"));
    CHECK((file_results = fopen("results", "a")));

    for (long seed = first; seed < first + count; seed++) {
        char name[32];
        sprintf(name, "%ld", seed);
        memcpy(file_random, (unsigned short[]){seed, seed >> 16, half}, sizeof file_random);
        memset(file_slots, -1, sizeof file_slots);
        fprintf(file_results, "seed %ld, half %d\n", seed, half);

        mkdir(name, 0777);
        CHECK(chdir(name) == 0);
        for (int call = 0; call < FILE_CALLS; call++) make_file_call();
        for (int slot = 0; slot < FILE_SLOTS; slot++) close(file_slots[slot]);
        CHECK(chdir("..") == 0);
    }
    CHECK(fclose(file_results) == 0);
}

// Renames an entry in each directory. The power failure then splits these, and not only the last sequence.
static void rename_in_each(void) {
    long first = atol(getenv("FIRST")), count = atol(getenv("COUNT"));
    for (long seed = first; seed < first + count; seed++) {
        char old[32], new[32];
        sprintf(old, "%ld/%c", seed, "abd"[seed % 3]);
        sprintf(new, "%ld/c", seed);
        rename(old, new);
    }
}

struct saved_entry {
    char path[128];
    struct stat status;
};

static FILE *trees;

static int save_entry(const char *path, const struct stat *status, int kind, struct FTW *place) {
    if (place->level == 0 || !isdigit(path[2])) return 0;
    struct saved_entry entry = {.status = *status};
    strcpy(entry.path, path);

    int fd = S_ISREG(status->st_mode) ? open(path, O_RDONLY) : -1;
    if (S_ISDIR(status->st_mode)) entry.status.st_size = 0;
    if (S_ISLNK(status->st_mode)) CHECK(readlink(path, megabyte, MAX_FILE_BYTES) == status->st_size);
    if (S_ISREG(status->st_mode)) CHECK(read(fd, megabyte, MAX_FILE_BYTES) == status->st_size && close(fd) == 0);

    fwrite(&entry, sizeof entry, 1, trees);
    fwrite(megabyte, 1, entry.status.st_size, trees);
    return 0;
}

static void restore_trees(void) {
    for (struct saved_entry entry; fread(&entry, sizeof entry, 1, trees) == 1;) {
        long length = entry.status.st_size;
        mode_t mode = entry.status.st_mode;
        CHECK((long)fread(megabyte, 1, length, trees) == length);
        megabyte[length] = 0;

        // A link by the inode's number remembers the first name of each file.
        char inode[32], first[128] = "";
        sprintf(inode, "inode%lu", entry.status.st_ino);
        if (symlink(entry.path, inode) != 0) {
            CHECK(readlink(inode, first, sizeof first - 1) > 0 && link(first, entry.path) == 0);
        } else if (S_ISREG(mode)) {
            int fd = creat(entry.path, mode);
            CHECK(write(fd, megabyte, length) == length && close(fd) == 0);
        } else {
            CHECK((S_ISDIR(mode) ? mkdir(entry.path, mode) : symlink(megabyte, entry.path)) == 0);
        }
    }
}

CASE(simulated_file_sequences) {
    if (is_restart()) {
        CHECK((trees = fopen("trees", "w")) && nftw(".", save_entry, 16, FTW_PHYS) == 0 && fclose(trees) == 0);
        run_half(2);
        conclude(1);
    }

    run_half(1);
    CHECK(fsync(open("results", O_RDONLY)) == 0 && fsync(open(".", O_RDONLY)) == 0);
    rename_in_each();
}

CASE(real_file_sequences) {
    CHECK((trees = fopen(getenv("TREES"), "r")));
    drop_privileges();
    umask(022);
    run_half(1);

    CHECK(mkdir("second", 0777) == 0 && link("results", "second/results") == 0 && chdir("second") == 0);
    restore_trees();
    run_half(2);
}
