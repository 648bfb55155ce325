// A lookup counts its hit while it holds only a shared lock, so two lookups may count as one.
#include <cstdio>
#include <cstdlib>
#include <map>
#include <mutex>
#include <shared_mutex>
#include <string>
#include <thread>

static const bool fixed = std::getenv("FIXED") != nullptr;

struct Cache {
    std::shared_mutex lock;
    std::map<std::string, int> entries = {{"answer", 42}};
    int hits = 0;

    int find_and_count(const std::string &key) {
        int before = hits; // race
        int value = entries.at(key); // race
        hits = before + 1; // race
        return value;
    }

    int get(const std::string &key) {
        if (fixed) {
            std::unique_lock guard(lock);
            return find_and_count(key);
        }
        std::shared_lock guard(lock); // race
        return find_and_count(key); // race
    }
};

int main() {
    Cache cache;
    std::thread first([&] { cache.get("answer"); });
    std::thread second([&] { cache.get("answer"); });
    first.join();
    second.join();

    if (cache.hits != 2) {
        std::puts("RACE: a hit was not counted");
        return 1;
    }
}
