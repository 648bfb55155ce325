// The sources of nondeterminism.

CASE(clock_in_the_vdso) {
    printf("%ld\n", now_us());
}

CASE(clock_by_system_call) {
    struct timespec now;
    syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &now);
    printf("%ld\n", now.tv_nsec);
}

CASE(timestamp_counter) {
    unsigned core;
    printf("%llu %llu\n", __rdtsc(), __rdtscp(&core));
}

CASE(getrandom_call) {
    long number;
    CHECK(getrandom(&number, 8, 0) == 8);
    printf("%ld\n", number);
}

CASE(random_device) {
    long number;
    CHECK(read(open("/dev/urandom", O_RDONLY), &number, 8) == 8);
    printf("%ld\n", number);
}

CASE(auxiliary_vector) {
    printf("%ld\n", *(long *)getauxval(AT_RANDOM));
}

CASE(addresses) {
    int local;
    printf("%p %p %p\n", (void *)&local, malloc(1), (void *)printf);
}

CASE(process_ids) {
    printf("%d %d\n", getpid(), gettid());
}

CASE(file_metadata) {
    struct stat status;
    CHECK(fstat(creat("a", 0666), &status) == 0);
    printf("%lu %ld\n", status.st_ino, status.st_mtim.tv_nsec);
}

CASE(ephemeral_ports) {
    struct addrinfo *address = address_of("127.0.0.1", "0");
    bound_to(address, SOCK_STREAM);
    printf("%d\n", ((struct sockaddr_in *)address->ai_addr)->sin_port);
}

CASE(resource_usage) {
    struct rusage usage;
    CHECK(getrusage(RUSAGE_SELF, &usage) == 0);
    printf("%ld %ld %ld\n", usage.ru_utime.tv_usec, usage.ru_stime.tv_usec, (long)clock());
}

CASE(proc_files) {
    char line[1024];
    CHECK(fgets(line, sizeof line, fopen("/proc/self/stat", "r")));
    fputs(line, stdout);
}

static void *print_turns(void *index) {
    for (int turn = 0; turn < 200; turn++) CHECK(write(1, &"abcd"[(long)index], 1) == 1 && sched_yield() == 0);
    return NULL;
}

CASE(thread_order) {
    run_threads(4, print_turns);
}

CASE(thread_order_after_calls) {
    for (int calls = atoi(getenv("CALLS")); calls > 0; calls--) getppid();
    usleep(1);
    run_threads(4, print_turns);
}

CASE(signal_arrival) {
    long calls = 0;
    handle(SIGALRM, 0);
    ualarm(1000, 0);
    for (; counter == 0; calls++) getppid();
    printf("%ld\n", calls);
}

CASE(identity) {
        char name[16];

    CHECK(gethostname(name, sizeof name) == 0 && strcmp(name, "node") == 0);
    CHECK(getuid() == 1000 && sysconf(_SC_NPROCESSORS_ONLN) == 2 && sysconf(_SC_PHYS_PAGES) == 1 << 19);
    CHECK(sched_getcpu() == 0 && !getenv("CARGO"));

    }

CASE(processor_features) {
    unsigned features[4];
    __cpuid(1, features[0], features[1], features[2], features[3]);
    CHECK(!(features[2] & bit_RDRND) && __builtin_cpu_is("haswell") && !__builtin_cpu_supports("avx512f"));
}

static void *wait_for_turn(void *index) {
    while (counter != 3 - (long)index) _mm_pause();
    counter++;
    return NULL;
}

CASE(spin_lock) {
    run_threads(4, wait_for_turn);
}

static void *wait_in_a_long_loop(void *unused) {
    while (counter == 0) asm volatile(".rept 3000; nop; .endr");
    return NULL;
}

CASE(long_spin) {
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, wait_in_a_long_loop, NULL) == 0 && usleep(20) == 0);
    counter = 1;
    CHECK(pthread_join(thread, NULL) == 0);
}

// Each of these loops repeats its general registers and its stack. A preemption would take simulated time.
CASE(count_in_memory) {
    long start = now_us();
    counter = 200000000;
    asm volatile("1: decl %0; jnz 1b" : "+m"(counter) : : "cc");
    CHECK(now_us() - start < 50);
}

CASE(count_in_a_vector_register) {
    long start = now_us();
    double count = 1e8;
    asm volatile("1: subsd %1, %0; ucomisd %1, %0; ja 1b" : "+x"(count) : "x"(1.0) : "cc");
    CHECK(now_us() - start < 50);
}

// A system call leaves the flags in r11. The supervisor does not trap this one, and steps the thread through some.
CASE(trap_flag) {
    for (long round = 0; round < 1000000; round++) {
        register long flags asm("r11");
        long call = SYS_brk;
        for (int delay = 0; delay < 100; delay++) counter++;
        asm volatile("syscall" : "+a"(call), "=r"(flags) : "D"(0L) : "rcx", "memory");
        CHECK(!(flags & 0x100));
    }
}

// The real kernel empties such a page only if it needs the memory.
CASE(lazily_freed_page) {
    volatile char *page = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    *page = 1;
    CHECK(madvise((void *)page, 4096, MADV_FREE) == 0);
    CHECK(*page == 0);
}

CASE(host_file) {
    struct stat status;
    CHECK(stat(getenv("TARGET"), &status) == 0);
}

CASE(lost_update) {
    run_threads(2, increment);
    CHECK(counter == 2);
}
