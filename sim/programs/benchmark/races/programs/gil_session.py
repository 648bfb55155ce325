"""A session is created lazily, under a lock that no other thread shares. The interpreter may switch threads in its
constructor."""

import os
import sys
import threading

FIXED = "FIXED" in os.environ


class Session:
    def __init__(self) -> None:  # race
        self.headers = {name: name.upper() for name in ("accept", "host", "agent")}  # race


lock = threading.Lock()
session: Session | None = None
seen: list[Session] = []


def connect() -> None:
    global session
    with lock if FIXED else threading.Lock():
        if session is None:  # race
            session = Session()  # race
        seen.append(session)


threads = [threading.Thread(target=connect) for _ in range(2)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()

if seen[0] is not seen[1]:
    sys.exit("RACE: two sessions")
