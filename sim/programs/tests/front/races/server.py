"""Two threads book the only seat of each show. The server exits when one is sold twice."""

import itertools
import os
import threading
import time

SHOW_SECONDS = 0.1

buyers: dict[int, str] = {}


def book(show: int, name: str) -> None:
    if buyers.get(show) is not None:
        return
    if buyers.setdefault(show, name) != name:
        os._exit(1)


def serve(name: str, offset: float) -> None:
    for show in itertools.count():
        time.sleep(max(0, opening + (show + offset) * SHOW_SECONDS - time.monotonic()))
        book(show, name)


opening = time.monotonic()
threading.Thread(target=serve, args=["first", 1]).start()
serve("second", 1.01)
