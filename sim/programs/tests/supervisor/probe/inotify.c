// The events of inotify, in the order that Linux gives them.

#include <sys/inotify.h>

static int inotify;

static const struct {
    uint32_t bit;
    const char *name;
} event_names[] = {
    {IN_ACCESS, "access"},     {IN_MODIFY, "modify"},    {IN_ATTRIB, "attrib"},       {IN_CLOSE_WRITE, "written"},
    {IN_CLOSE_NOWRITE, "closed"}, {IN_OPEN, "open"},     {IN_MOVED_FROM, "from"},     {IN_MOVED_TO, "to"},
    {IN_CREATE, "create"},     {IN_DELETE, "delete"},    {IN_DELETE_SELF, "gone"},    {IN_MOVE_SELF, "moved"},
    {IN_IGNORED, "ignored"},   {IN_ISDIR, "/"},
};

// Takes all events, and describes each as WATCH:MASK, or as WATCH:MASK:NAME.
static const char *take_events(void) {
    static char text[4096];
    _Alignas(struct inotify_event) char bytes[4096];
    char *end = text;
    *end = 0;

    ssize_t length = read(inotify, bytes, sizeof bytes);
    CHECK(length > 0 || errno == EAGAIN);
    for (ssize_t at = 0; at < length;) {
        struct inotify_event *event = (void *)(bytes + at);
        CHECK(event->len % sizeof *event == 0);
        CHECK(!event->cookie == !(event->mask & IN_MOVE));

        end += sprintf(end, "%s%d:", at ? " " : "", event->wd);
        for (size_t index = 0; index < sizeof event_names / sizeof *event_names; index++) {
            if (event->mask & event_names[index].bit) end = stpcpy(end, event_names[index].name);
        }
        if (event->len) end += sprintf(end, ":%s", event->name);
        at += sizeof *event + event->len;
    }
    return text;
}

// Checks that an action succeeds, and causes exactly these events.
#define CAUSES(action, expected) \
    do { \
        CHECK((action) >= 0); \
        const char *found = take_events(); \
        if (strcmp(found, expected) != 0) printf("%s:%d: %s\n", __func__, __LINE__, found), exit(1); \
    } while (0)

static void start_inotify(void) {
    CHECK((inotify = inotify_init1(IN_NONBLOCK)) >= 0);
}

static int watch(const char *path, uint32_t mask) {
    return inotify_add_watch(inotify, path, mask);
}

static int touch(const char *path) {
    return close(creat(path, 0666));
}

CASE(inotify_reports_the_use_of_a_file) {
    int fd, copy;
    char byte;
    start_inotify();
    CHECK(watch(".", IN_ALL_EVENTS) == 1);
    CAUSES(fd = open("a", O_RDWR | O_CREAT | O_TRUNC, 0666), "1:create:a 1:open:a");
    CHECK(watch("a", IN_ALL_EVENTS) == 2);

    CAUSES(write(fd, "xy", 2), "1:modify:a 2:modify");
    CAUSES(write(fd, "", 0), "");
    CAUSES(read(fd, &byte, 1), "");
    CAUSES(pread(fd, &byte, 1, 0), "1:access:a 2:access");
    CAUSES(ftruncate(fd, 1), "1:modify:a 2:modify");
    CAUSES(truncate("a", 1), "1:modify:a 2:modify");
    CAUSES(fallocate(fd, 0, 0, 4096), "1:modify:a 2:modify");
    CAUSES(fsync(fd), "");

    struct timespec only_read[2] = {{1, 0}, {0, UTIME_OMIT}}, only_modified[2] = {{0, UTIME_OMIT}, {1, 0}};
    CAUSES(fchmod(fd, 0600), "1:attrib:a 2:attrib");
    CAUSES(chown("a", getuid(), -1), "1:attrib:a 2:attrib");
    CAUSES(chown("a", -1, -1), "");
    CAUSES(utimes("a", NULL), "1:attrib:a 2:attrib");
    CAUSES(futimens(fd, only_read), "1:access:a 2:access");
    CAUSES(futimens(fd, only_modified), "1:modify:a 2:modify");

    // Only the last descriptor closes it, even if a killed process has that.
    CAUSES(copy = dup(fd), "");
    CAUSES(close(fd), "");
    pid_t child = fork();
    if (child == 0) _exit(pause());
    CAUSES(close(copy), "");
    CHECK(kill(child, SIGKILL) == 0);
    CAUSES(status_of(child), "1:written:a 2:written");
    CAUSES(close(open("a", O_RDONLY)), "1:open:a 2:open 1:closed:a 2:closed");

    // Versions of Linux differ in whether the truncation precedes the opening.
    CHECK(watch(".", IN_CREATE) == 1 && watch("a", IN_MODIFY) == 2);
    CAUSES(touch("a"), "2:modify");
}

CASE(inotify_reports_names) {
    start_inotify();
    CHECK(watch(".", IN_ALL_EVENTS & ~(IN_OPEN | IN_CLOSE)) == 1);
    CAUSES(mkdir("d", 0777), "1:create/:d");
    CAUSES(symlink("d", "link"), "1:create:link");
    CAUSES(mkfifo("fifo", 0666), "1:create:fifo");
    CHECK(watch("link", IN_ALL_EVENTS & ~(IN_OPEN | IN_CLOSE)) == 2);
    CAUSES(chmod("d", 0700), "1:attrib/:d 2:attrib/");

    char entries[512];
    int directory = open("d", O_RDONLY);
    CAUSES(syscall(SYS_getdents64, directory, entries, sizeof entries), "1:access/:d 2:access/");
    CAUSES(close(directory), "");

    CAUSES(touch("d/a"), "2:create:a");
    CAUSES(touch("b"), "1:create:b");
    CHECK(watch("d/a", IN_ALL_EVENTS) == 3 && watch("b", IN_ALL_EVENTS) == 4);
    CAUSES(link("d/a", "twin"), "3:attrib 1:create:twin");
    CAUSES(rename("d/a", "twin"), "");
    CAUSES(unlink("twin"), "3:attrib 1:delete:twin");
    CAUSES(rename("d/a", "b"), "2:from:a 1:to:b 4:attrib 3:moved 4:gone 4:ignored");
    CAUSES(rename("d", "e"), "1:from/:d 1:to/:e 2:moved");
    CAUSES(unlink("b"), "3:attrib 3:gone 3:ignored 1:delete:b");
    CAUSES(rmdir("e"), "2:gone 2:ignored 1:delete/:e");
    FAILS(inotify_rm_watch(inotify, 2), EINVAL);

    // A cookie joins the halves of one rename.
    struct {
        struct inotify_event header;
        char name[16];
    } halves[4];
    CHECK(rename("link", "x") == 0 && rename("x", "y") == 0 && read(inotify, halves, sizeof halves) == sizeof halves);
    CHECK(halves[0].header.cookie == halves[1].header.cookie && halves[2].header.cookie == halves[3].header.cookie);
    CHECK(halves[0].header.cookie != halves[2].header.cookie);

    // A file in memory has no name in any directory.
    CHECK(watch("/dev/shm", IN_ALL_EVENTS) == 5);
    CHECK(close(memfd_create("memory", 0)) == 0 && !strstr(take_events(), "memfd"));
}

CASE(inotify_follows_an_open_file) {
    uint32_t mask = IN_ALL_EVENTS & ~IN_OPEN;
    CHECK(mkdir("d", 0777) == 0 && touch("a") == 0 && link("a", "twin") == 0);
    int fd = open("a", O_WRONLY);
    start_inotify();
    CHECK(watch(".", mask) == 1 && watch("d", mask) == 2 && watch("a", mask) == 3);

    // Its events carry the name by which it was opened, wherever that moves.
    CAUSES(write(fd, "x", 1), "1:modify:a 3:modify");
    CAUSES(unlink("twin"), "3:attrib 1:delete:twin");
    CAUSES(rename("a", "d/b"), "1:from:a 2:to:b 3:moved");
    CAUSES(write(fd, "x", 1), "2:modify:b 3:modify");

    // It and its directory outlive their names.
    CAUSES(unlink("d/b"), "3:attrib 2:delete:b");
    CAUSES(write(fd, "x", 1), "2:modify:b 3:modify");
    CHECK(watch("d", mask | IN_EXCL_UNLINK) == 2);
    CAUSES(write(fd, "x", 1), "3:modify");
    CAUSES(rmdir("d"), "1:delete/:d");
    CAUSES(close(fd), "3:written 3:gone 3:ignored 2:gone 2:ignored");

    // So does a working directory.
    int start = open(".", O_RDONLY);
    CAUSES(mkdir("e", 0777), "1:create/:e");
    CHECK(watch("e", mask) == 4 && chdir("e") == 0);
    CAUSES(unlinkat(start, "e", AT_REMOVEDIR), "1:delete/:e");
    CAUSES(fchdir(start), "4:gone 4:ignored");
}

CASE(inotify_checks_its_watches) {
    drop_privileges();
    CHECK(touch("a") == 0 && symlink("a", "link") == 0 && mkdir("secret", 0300) == 0);
    start_inotify();
    FAILS(inotify_init1(O_APPEND), EINVAL);
    FAILS(inotify_add_watch(-1, "a", IN_OPEN), EBADF);
    FAILS(inotify_add_watch(1, "a", IN_OPEN), EINVAL);
    FAILS(inotify_rm_watch(1, 1), EINVAL);
    FAILS(watch("a", 0), EINVAL);
    FAILS(watch("missing", IN_OPEN), ENOENT);
    FAILS(watch("secret", IN_OPEN), EACCES);
    FAILS(watch("a", IN_OPEN | IN_ONLYDIR), ENOTDIR);
    FAILS(watch("a", IN_OPEN | IN_MASK_ADD | IN_MASK_CREATE), EINVAL);

    CHECK(watch("a", IN_OPEN) == 1 && watch("link", IN_ATTRIB | IN_MASK_ADD) == 1);
    FAILS(watch("a", IN_OPEN | IN_MASK_CREATE), EEXIST);
    CHECK(watch("link", IN_ATTRIB | IN_DONT_FOLLOW) == 2);
    CAUSES(fchmod(open("a", O_RDONLY), 0600), "1:open 1:attrib");
    CAUSES(unlink("link"), "2:attrib 2:ignored");
    CAUSES(inotify_rm_watch(inotify, 1), "1:ignored");
    CAUSES(chmod("a", 0644), "");

    CHECK(watch(".", IN_CREATE | IN_ONESHOT) == 3);
    CAUSES(touch("b") + touch("c"), "3:create:b 3:ignored");

    // A file that never changes can be watched too.
    CHECK(watch("/usr", IN_CREATE) == 4 && watch("/usr/.", IN_DELETE) == 4);
    CAUSES(inotify_rm_watch(inotify, 4), "4:ignored");

    // Each instance has its own watches.
    int other = syscall(SYS_inotify_init);
    CHECK(inotify_add_watch(other, ".", IN_CREATE) == 1 && watch(".", IN_CREATE) == 5 && close(other) == 0);
    CAUSES(touch("d"), "5:create:d");
}

CASE(inotify_wakes_its_readers) {
    int unread, epoll = epoll_create1(0);
    char bytes[64];
    struct epoll_event ready = {EPOLLIN | EPOLLET};
    inotify = inotify_init();
    CHECK(watch(".", IN_CREATE | IN_CLOSE_WRITE) == 1 && epoll_ctl(epoll, EPOLL_CTL_ADD, inotify, &ready) == 0);
    CHECK(events_of(inotify, POLLIN | POLLOUT, 0) == 0 && ioctl(inotify, FIONREAD, &unread) == 0 && unread == 0);

    // The child stays alive, so only its event can end each wait.
    int steps[2];
    CHECK(pipe(steps) == 0);
    pid_t child = fork();
    if (child == 0) {
        for (char name[2] = ""; read(steps[0], name, 1) == 1;) CHECK(usleep(2000) == 0 && mkdir(name, 0777) == 0);
        _exit(1);
    }
    CHECK(write(steps[1], "a", 1) == 1 && read(inotify, bytes, sizeof bytes) == 32);
    CHECK(write(steps[1], "b", 1) == 1 && events_of(inotify, POLLIN, -1) == POLLIN);
    CHECK(epoll_wait(epoll, &ready, 1, 0) == 1 && epoll_wait(epoll, &ready, 1, 0) == 0);
    CHECK(write(steps[1], "c", 1) == 1 && epoll_wait(epoll, &ready, 1, -1) == 1 && kill(child, SIGKILL) == 0);

    // A read takes entire events.
    CHECK(mkdir("sixteen-letters!", 0777) == 0 && ioctl(inotify, FIONREAD, &unread) == 0 && unread == 32 + 32 + 48);
    FAILS(read(inotify, bytes, 31), EINVAL);
    CHECK(read(inotify, bytes, 63) == 32 && read(inotify, bytes, 64) == 32 && read(inotify, bytes, 64) == 48);
}

static long number_in(const char *path) {
    char text[32] = "";
    CHECK(read(open(path, O_RDONLY), text, sizeof text - 1) > 0);
    return atol(text);
}

CASE(inotify_merges_and_drops_events) {
    int fd = creat("a", 0666), unread;
    start_inotify();
    CHECK(watch("a", IN_MODIFY | IN_ATTRIB) == 1);
    CAUSES(write(fd, "x", 1) + write(fd, "x", 1) + fchmod(fd, 0600) + write(fd, "x", 1), "1:modify 1:attrib 1:modify");

    // With a watch on the directory, each change has two events, which never merge. A host may allow too many to try.
    long limit = number_in("/proc/sys/fs/inotify/max_queued_events");
    if (limit > 16384) return;
    CHECK(watch(".", IN_ATTRIB) == 2);
    for (long count = 0; count < limit + 10; count += 2) CHECK(fchmod(fd, 0600) == 0);

    static struct inotify_event slots[2 * 16384];
    CHECK(ioctl(inotify, FIONREAD, &unread) == 0 && unread == limit / 2 * 48 + limit % 2 * 32 + 16);
    CHECK(read(inotify, slots, sizeof slots) == unread);
    struct inotify_event *last = &slots[unread / sizeof *slots - 1];
    CHECK(last->wd == -1 && last->mask == IN_Q_OVERFLOW);
    CAUSES(fchmod(fd, 0600), "2:attrib:a 1:attrib");
}

// The directory of TARGET has the files `changed` and `removed`. Under the supervisor it is the host's.
CASE(inotify_watches_a_directory_of_the_host) {
    start_inotify();
    CHECK(chdir(getenv("TARGET")) == 0);
    CHECK(watch(".", IN_CREATE | IN_DELETE | IN_MODIFY) == 1 && watch("changed", IN_MODIFY) == 2);
    CAUSES(touch("added"), "1:create:added");
    CAUSES(write(open("changed", O_WRONLY), "x", 1), "1:modify:changed 2:modify");
    CAUSES(unlink("removed"), "1:delete:removed");
    CHECK(watch(".", IN_CREATE) == 1 && watch("changed", IN_MODIFY) == 2);
}

// On a real kernel this would use up the instances of all the user's programs.
CASE(inotify_limits_its_instances) {
    long limit = number_in("/proc/sys/fs/inotify/max_user_instances");
    for (long count = 0; count < limit; count++) start_inotify();
    FAILS(inotify_init(), EMFILE);
    CHECK(close(inotify) == 0 && inotify_init() >= 0);
}
