// libstdc++ prefers RDSEED and RDRAND, if CPUID shows them.

#include <cstdio>
#include <random>

int main() {
    std::random_device device;
    std::printf("%08x%08x\n", device(), device());
}
