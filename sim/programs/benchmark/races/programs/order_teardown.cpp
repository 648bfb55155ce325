// A job reports that it is done before its last use of the log. It crashes if its owner frees the log in between.
#include <atomic>
#include <cstdlib>
#include <memory>
#include <string>
#include <thread>
#include <vector>

static const bool fixed = std::getenv("FIXED") != nullptr;

struct Job {
    std::unique_ptr<std::vector<std::string>> log = std::make_unique<std::vector<std::string>>();
    std::atomic<bool> is_done = false;

    void run() {
        log->push_back("started");
        if (!fixed) is_done = true; // race
        log->push_back("finished"); // race
        if (fixed) is_done = true;
    }

    void release_if_done() {
        if (is_done) log.reset(); // race
    }
};

int main() {
    Job job;
    std::thread worker([&] { job.run(); });
    job.release_if_done();
    worker.join();
}
