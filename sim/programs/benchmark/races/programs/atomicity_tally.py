"""A count is read and written in one statement. The interpreter may switch threads when `get` returns."""

import os
import sys
import threading

FIXED = "FIXED" in os.environ

lock = threading.Lock()
views: dict[str, int] = {}


def count(page: str) -> None:
    if FIXED:
        with lock:
            views[page] = views.get(page, 0) + 1
    else:
        views[page] = views.get(page, 0) + 1  # race


threads = [threading.Thread(target=count, args=["index"]) for _ in range(2)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()

if views["index"] != len(threads):
    sys.exit("RACE: a view was not counted")
