"""Two threads share a manager that keeps one pool. Each may evict and close the pool that the other is about to use."""

import socket
import sys
import threading

import urllib3  # type: ignore[import-not-found, unused-ignore]

manager = urllib3.PoolManager(num_pools=1, retries=False)
errors: list[Exception] = []


def fetch(port: int) -> None:
    try:
        manager.request("GET", f"http://127.0.0.1:{port}/")
    except Exception as error:
        errors.append(error)


# The race ends before the connection begins. So the origins only hold their ports, and refuse each connection.
origins = [socket.socket() for _ in range(2)]
for origin in origins:
    origin.bind(("127.0.0.1", 0))

threads = [threading.Thread(target=fetch, args=[origin.getsockname()[1]]) for origin in origins]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()

for error in errors:
    if isinstance(error, urllib3.exceptions.ClosedPoolError):
        sys.exit("RACE: a request got a closed pool")
    if not isinstance(error, urllib3.exceptions.NewConnectionError):
        raise error
