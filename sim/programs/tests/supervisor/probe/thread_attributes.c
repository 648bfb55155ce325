// The names and the capabilities of threads.

#include <linux/capability.h>
#include <linux/securebits.h>

static sem_t is_named;

static void *expect_name(void *expected) {
    char name[16];
    CHECK(sem_wait(&is_named) == 0 && prctl(PR_GET_NAME, name) == 0 && strcmp(name, expected) == 0);
    return NULL;
}

CASE(thread_names) {
    pthread_t thread;
    char name[16], path[32];
    CHECK(sem_init(&is_named, 0, 0) == 0 && pthread_create(&thread, NULL, expect_name, "worker") == 0);
    CHECK(pthread_setname_np(thread, "worker") == 0);
    CHECK(pthread_getname_np(thread, name, sizeof name) == 0 && strcmp(name, "worker") == 0);
    CHECK(!file_has("/proc/self/comm", "worker") && sem_post(&is_named) == 0 && pthread_join(thread, NULL) == 0);

    // A name ends after 15 bytes, or at a zero byte.
    int fd = open("/proc/self/comm", O_RDWR | O_TRUNC);
    CHECK(access("/proc/self/comm", W_OK) == 0 && write(fd, "more than fifteen bytes", 23) == 23);
    CHECK(reads(fd, "more than fifte\n") && file_has("/proc/self/stat", "(more than fifte)"));
    CHECK(write(fd, "a\0b", 3) == 3 && prctl(PR_GET_NAME, name) == 0 && strcmp(name, "a") == 0);
    FAILS(write(open("/proc/self/comm", O_RDONLY), "x", 1), EBADF);

    // Another process may only read it.
    pid_t child = start_idle_child();
    sprintf(path, "/proc/%d/comm", child);
    fd = open(path, O_RDWR);
    CHECK(reads(fd, "a\n"));
    FAILS(write(fd, "x", 1), EINVAL);
    CHECK(kill(child, SIGKILL) == 0 && WIFSIGNALED(status_of(child)));
    FAILS(write(fd, "x", 1), ESRCH);
}

CASE(capabilities) {
    struct __user_cap_header_struct header = {0};
    struct __user_cap_data_struct sets[2], none[2] = {0};
    drop_privileges();

    // An unknown version is replaced with the kernel's. That is how libraries find it.
    CHECK(syscall(SYS_capget, &header, NULL) == 0 && header.version == _LINUX_CAPABILITY_VERSION_3);
    header.version = 0;
    FAILS(syscall(SYS_capget, &header, sets), EINVAL);
    CHECK(syscall(SYS_capset, &header, none) == 0);
    memset(sets, 0xff, sizeof sets);
    CHECK(syscall(SYS_capget, &header, sets) == 0 && memcmp(sets, none, sizeof sets) == 0);

    sets[0].permitted = 1 << CAP_NET_BIND_SERVICE;
    FAILS(syscall(SYS_capset, &header, sets), EPERM);
    sets[0].permitted = 0;
    sets[1].permitted = 1u << 31;
    CHECK(syscall(SYS_capset, &header, sets) == 0);

    header.version = _LINUX_CAPABILITY_VERSION_1;
    CHECK(syscall(SYS_capget, &header, sets) == 0 && sets[1].permitted == 1u << 31);
    header.pid = INT_MAX;
    FAILS(syscall(SYS_capget, &header, sets), ESRCH);
    FAILS(syscall(SYS_capset, &header, none), EPERM);
    header.pid = -1;
    FAILS(syscall(SYS_capget, &header, sets), EINVAL);

    // Programs count the capabilities by the first one that is rejected.
    long last = number_in("/proc/sys/kernel/cap_last_cap");
    CHECK(prctl(PR_CAPBSET_READ, last) >= 0 && prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_IS_SET, last, 0, 0) == 0);
    FAILS(prctl(PR_CAPBSET_READ, last + 1), EINVAL);
    FAILS(prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_IS_SET, last + 1, 0, 0), EINVAL);
    FAILS(prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_IS_SET, 0, 1, 0), EINVAL);
    FAILS(prctl(PR_CAPBSET_DROP, CAP_CHOWN), EPERM);
    FAILS(prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, CAP_CHOWN, 0, 0), EPERM);
    CHECK(prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_LOWER, CAP_CHOWN, 0, 0) == 0);
    CHECK(prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0) == 0);
    CHECK(file_has("/proc/self/status", "\nCapEff:\t0000000000000000\nCapBnd:\t"));

    FAILS(prctl(PR_SET_SECUREBITS, SECBIT_NOROOT), EPERM);
    FAILS(prctl(PR_SET_KEEPCAPS, 2), EINVAL);
    CHECK(prctl(PR_GET_KEEPCAPS) == 0 && prctl(PR_SET_KEEPCAPS, 1) == 0 && prctl(PR_GET_KEEPCAPS) == 1);
    CHECK(prctl(PR_GET_SECUREBITS) & SECBIT_KEEP_CAPS);
    CHECK(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0 && file_has("/proc/self/status", "\nNoNewPrivs:\t1\n"));
}
