// Peterson's lock, with its two stores swapped. One thread must stop between them, the other inside the critical
// section, and then the first must enter it too.
#include <atomic>
#include <cstdio>
#include <cstdlib>
#include <thread>

static const bool fixed = std::getenv("FIXED") != nullptr;

static std::atomic<bool> is_interested[2];
static std::atomic<int> turn, balance;

static void lock(int self) {
    int other = 1 - self;
    if (fixed) {
        is_interested[self] = true;
        turn = other;
    } else {
        turn = other; // race
        is_interested[self] = true; // race
    }
    while (is_interested[other] && turn == other) std::this_thread::yield(); // race
}

static void deposit(int self) {
    lock(self); // race
    int before = balance; // race
    balance = before + 1; // race
    is_interested[self] = false;
}

int main() {
    std::thread first(deposit, 0);
    std::thread second(deposit, 1);
    first.join();
    second.join();

    if (balance != 2) {
        std::puts("RACE: a deposit is lost");
        return 1;
    }
}
