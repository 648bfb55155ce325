// Checks CPUID and prints random numbers, as a program or as a library. With a path, it runs that library's `check` in a child.

#include <assert.h>
#include <cpuid.h>
#include <dlfcn.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

#define HASWELL 0x306f2

// The bytes of CPUID and RDRAND occur in a constant, in a table after a function, and in a table that follows a call within one.
asm(".text\n"
    "constant: .cfi_startproc; movabs $0xf0c70fa20f, %rax; ret; .cfi_endproc\n"
    ".fill 16, 1, 0x06\n"
    "outer_table: .byte 0x0f, 0xa2, 0x0f, 0xc7, 0xf0\n"
    "never_returns: .cfi_startproc; call abort@PLT\n"
    "inner_table: .byte 0x0f, 0xa2, 0x0f, 0xc7, 0xf0; .cfi_endproc\n");
__attribute__((visibility("hidden"))) uint64_t constant(void);
__attribute__((visibility("hidden"))) extern const volatile unsigned char outer_table[], inner_table[];

// No unwinding table lists such a function, so only a call shows that it is code. The byte before it may put a decoder out of step.
#define UNLISTED(name, byte) asm(".text; .fill 16, 1, 0x90; .byte " #byte ";" #name ": push %rbx; mov $1, %eax; cpuid; pop %rbx; ret; .fill 16, 1, 0x90")
UNLISTED(called, 0xa1);
__attribute__((visibility("hidden"))) unsigned called(void);
#ifdef UNCALLED
UNLISTED(uncalled, 0x90);
#endif

// Runs an instruction on a register that is all ones, and returns that.
#define DRAW(instruction, name) ({ \
    register uint64_t value asm(name) = -1; \
    int is_valid; \
    asm volatile("clc; " instruction : "+r"(value), "=@ccc"(is_valid)); \
    assert(is_valid); \
    value; \
})

void check(void) {
    unsigned signature, unused, features;
    __cpuid(1, signature, unused, features, unused);
    assert(signature == HASWELL && !(features & bit_RDRND));

    // An assembler may pad an instruction with a prefix.
    asm volatile(".byte 0x2e; cpuid" : "=a"(signature) : "a"(1) : "rbx", "rcx", "rdx");
    assert(signature == HASWELL && called() == HASWELL);

    uint64_t wide = DRAW("rdrand %0", "r9");
    uint64_t half = DRAW("rdseed %k0", "rsi");
    uint64_t word = DRAW("rdrand %w0", "r12");
    assert(wide >> 32 != 0 && wide != -1 && half >> 32 == 0 && word >> 16 == -1UL >> 16);
    printf("%lx %lx %lx\n", wide, half, word);

    assert(constant() == 0xf0c70fa20f);
    assert(outer_table[1] == 0xa2 && outer_table[3] == 0xc7);
    assert(inner_table[1] == 0xa2 && inner_table[3] == 0xc7);
}

int main(int count, char **arguments) {
    void (*chosen)(void) = check;
#ifndef STATIC
    if (count > 1) chosen = dlsym(dlopen(arguments[1], RTLD_NOW), "check");
#endif

    int status = 0;
    if (fork() == 0) chosen(); else wait(&status);
    return status != 0;
}
