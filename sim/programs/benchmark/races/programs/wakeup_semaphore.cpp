// A semaphore skips its notification if nobody waits. A waiter counts itself only after it has found no permit.
#include <atomic>
#include <condition_variable>
#include <cstdlib>
#include <mutex>
#include <thread>

static const bool fixed = std::getenv("FIXED") != nullptr;

// It supports one waiter.
class Semaphore {
    std::mutex lock;
    std::condition_variable released;
    std::atomic<int> permits = 0, waiters = 0;

public:
    void acquire() {
        std::unique_lock guard(lock);
        while (permits == 0) { // race
            waiters++; // race
            if (!fixed || permits == 0) released.wait(guard); // race
            waiters--;
        }
        permits--;
    }

    void release() {
        permits++; // race
        if (waiters == 0) return; // race

        std::lock_guard guard(lock);
        released.notify_one();
    }
};

int main() {
    Semaphore semaphore;
    std::thread consumer([&] { semaphore.acquire(); });
    std::thread producer([&] {
        semaphore.release();
    });
    consumer.join();
    producer.join();
}
