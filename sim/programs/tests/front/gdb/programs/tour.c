// A program with one scene for each thing that a user of gdb expects. Its argument names the scene.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

long total;
long limit = 7;
char inbox[8] = "empty";
char page[4096];
__thread int own_number;
volatile int is_ready;
sem_t named, released;
int (*plugin_store)(int);

static long square(long number) {
    long product = number * number;
    return product;
}

static long sum_below(long end) {
    long sum = 0;
    for (long term = 0; term < end; term++) sum += term;
    return sum;
}

static void lines(void) {
    for (long round = 0; round < 5; round++) total += square(round);
    long small = square(9);
    long large = sum_below(3000000);
    __asm__ volatile("lea page(%%rip), %%rdi; mov $4096, %%ecx; mov $1, %%al; rep stosb" ::: "rdi", "rcx", "rax", "memory");
    long parent = getppid();
    __asm__ volatile("syscall" : "=a"(parent) : "a"(SYS_getpid) : "rcx", "r11");
    total = small + large + parent;
}

static void data(void) {
    int ends[2];
    pipe(ends);
    write(ends[1], "letter", 7);
    total = 5;
    long copy = limit;
    read(ends[0], inbox, sizeof inbox);
    total = copy + 1;
}

static void load_plugin(void) {
    plugin_store = dlsym(dlopen("./plugin.so", RTLD_NOW), "store");
}

static void wait_for_release(void) {
    sem_post(&named);
    sem_wait(&released);
}

static void *serve(void *name) {
    pthread_setname_np(pthread_self(), name);
    own_number = strlen(name);
    plugin_store(100 * own_number);
    wait_for_release();
    return name;
}

static void all_wait(void) {}

static void threads(void) {
    load_plugin();
    own_number = 1;
    plugin_store(100);

    pthread_t servers[2];
    char *names[] = {"reader", "compactor"};
    for (int index = 0; index < 2; index++) {
        pthread_create(&servers[index], NULL, serve, names[index]);
        sem_wait(&named);
    }
    all_wait();

    for (int index = 0; index < 2; index++) sem_post(&released);
    for (int index = 0; index < 2; index++) pthread_join(servers[index], NULL);
}

static void *deposit(void *amount) {
    usleep((long) amount);
    long balance = total;
    total = balance + (long) amount;
    return amount;
}

static void deposits(void) {
    pthread_t clerks[2];
    pthread_create(&clerks[0], NULL, deposit, (void *) 10);
    pthread_create(&clerks[1], NULL, deposit, (void *) 2000);
    for (int index = 0; index < 2; index++) pthread_join(clerks[index], NULL);
}

static void *announce(void *unused) {
    usleep(1000);
    is_ready = 1;
    return unused;
}

static void spin(void) {
    pthread_create(&(pthread_t) {0}, NULL, announce, NULL);
    while (!is_ready) {}
    total = 1;
}

static void crash(void) {
    long *target = &total;
    target = (long *) 8;
    *target = 1;
}

static void endless(void) {
    getppid();
    for (;;) total++;
}

static void generated(void) {
    char *code = mmap((void *) 0x10000000, 4096, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0);
    for (total = 0; total < 2; total++) {
        // `nop` or `cld`, and `ret`.
        memcpy(code, total ? "\x90\xc3" : "\xfc\xc3", 2);
        ((void (*)(void)) code)();
    }
}

static void mappings(void) {
    memset(sbrk(4096), 1, 1);
    for (int call = 0; call < 2; call++) getppid();
    memset(sbrk(8192), 1, 8192);
    read(open("/proc/self/maps", O_RDONLY), page, sizeof page);
}

int main(int count, char **words) {
    sem_init(&named, 0, 0);
    sem_init(&released, 0, 0);

    if (!strcmp(words[1], "lines")) lines();
    if (!strcmp(words[1], "data")) data();
    if (!strcmp(words[1], "threads")) threads();
    if (!strcmp(words[1], "deposits")) deposits();
    if (!strcmp(words[1], "spin")) spin();
    if (!strcmp(words[1], "crash")) crash();
    if (!strcmp(words[1], "generated")) generated();
    if (!strcmp(words[1], "mappings")) mappings();
    if (!strcmp(words[1], "endless")) endless();
    return 0;
}
