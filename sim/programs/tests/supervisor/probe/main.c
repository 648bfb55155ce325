// Usage: probe CASE [simulated]. A case exits with 1 if a check fails. Under the supervisor it then waits for its end.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <cpuid.h>
#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <ifaddrs.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/magic.h>
#include <linux/seccomp.h>
#include <netdb.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/sem.h>
#include <sys/sendfile.h>
#include <sys/shm.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <sys/times.h>
#include <sys/uio.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <unistd.h>
#include <x86intrin.h>

#define CHECK(condition) \
    ((condition) ? (void)0 : (printf("%s:%d: %s (%m)\n", __func__, __LINE__, #condition), exit(1)))
#define FAILS(call, error) CHECK((call) == -1 && errno == (error))

static void (*chosen)(void);

#define CASE(name) \
    static void name##_case(void); \
    __attribute__((constructor)) static void name##_register(int count, char **arguments) { \
        if (strcmp(arguments[1], #name) == 0) chosen = name##_case; \
    } \
    static void name##_case(void)

static int status_of(pid_t child) {
    int status;
    CHECK(waitpid(child, &status, 0) == child);
    return status;
}

// Returns whether one read gives exactly this text.
static int reads(int fd, const char *text) {
    char buffer[64];
    return read(fd, buffer, sizeof buffer) == (ssize_t)strlen(text) && memcmp(buffer, text, strlen(text)) == 0;
}

static int events_of(int fd, short events, int timeout) {
    struct pollfd entry = {fd, events, 0};
    CHECK(poll(&entry, 1, timeout) >= 0);
    return entry.revents;
}

#include "files.c"
#include "sockets.c"
#include "ports.c"
#include "outages.c"
#include "name_server.c"
#include "messages.c"
#include "waiting.c"
#include "loopback.c"
#include "socket_sequences.c"
#include "socket_errors.c"
#include "processes.c"
#include "sources.c"
#include "time.c"
#include "busy.c"
#include "faults.c"
#include "attributes.c"
#include "tasks.c"
#include "limits.c"
#include "restarts.c"
#include "file_sequences.c"
#include "inotify.c"
#include "pidfds.c"
#include "thread_attributes.c"
#include "deadlocks.c"
#include "raw_names.c"
#include "terminals.c"
#include "process_state.c"
#include "proc_entries.c"

int main(int count, char **arguments) {
    setvbuf(stdout, NULL, _IOLBF, 0);
    if (strcmp(arguments[1], "without_ptrace") == 0) execute_without_ptrace(arguments + 2);

    CHECK(chosen);
    chosen();
    puts("done");
    while (count > 2) pause();
}
