"""A pool closes its connection under the pool's lock. A connection leaves the pool under the connection's lock."""

import os
import threading

FIXED = "FIXED" in os.environ

pool_lock = threading.Lock()
connection_lock = threading.Lock()
pooled = {"primary"}
opened = {"primary"}


def close_connection() -> None:  # race
    with connection_lock:  # race
        opened.discard("primary")


def leave_pool() -> None:  # race
    with pool_lock:  # race
        pooled.discard("primary")


def close_pool() -> None:
    with pool_lock:  # race
        pooled.clear()  # race
        close_connection()  # race


def handle_error() -> None:
    with connection_lock:  # race
        opened.discard("primary")  # race
        if not FIXED:  # race
            leave_pool()  # race
    if FIXED:
        leave_pool()


threads = [threading.Thread(target=close_pool), threading.Thread(target=handle_error)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
