// Two transfers in opposite directions lock the same two accounts in opposite orders.
#include <cstdlib>
#include <mutex>
#include <thread>

static const bool fixed = std::getenv("FIXED") != nullptr;

struct Account {
    std::mutex lock;
    int balance = 100;
};

static void transfer(Account &from, Account &to, int amount) {
    std::unique_lock debit(from.lock, std::defer_lock);
    std::unique_lock credit(to.lock, std::defer_lock);
    if (fixed) {
        std::lock(debit, credit);
    } else {
        debit.lock(); // race
        credit.lock(); // race
    }

    from.balance -= amount;
    to.balance += amount;
}

int main() {
    Account checking, savings;
    std::thread save([&] { transfer(checking, savings, 10); });
    std::thread spend([&] { transfer(savings, checking, 20); });
    save.join();
    spend.join();
}
