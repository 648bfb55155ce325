"""A consumer finds no job, and then clears its event. That erases the signal of a job that has arrived in between."""

import os
import threading

FIXED = "FIXED" in os.environ

jobs: list[str] = []
has_jobs = threading.Event()


def consume() -> None:
    while not jobs:  # race
        has_jobs.clear()  # race
        if not (FIXED and jobs):
            has_jobs.wait()  # race
    jobs.pop()


def produce() -> None:
    jobs.append("compact")  # race
    has_jobs.set()  # race


threads = [threading.Thread(target=consume), threading.Thread(target=produce)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
