"""The nodes' addresses, and assertions that several libraries share."""

import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import redis

TIMEOUT_S = 60
# By default, redis-py resends a command after five seconds, which would count an increment twice on a busy machine.
URLS = [f"{url}?socket_timeout={TIMEOUT_S}" for url in sys.argv[2:]]
NODES = [redis.Redis.from_url(url) for url in URLS]
# A lifetime that outlasts the test, in seconds.
LONG = 1000
THREADS = 12
VALUE = {"text": "é", "bytes": bytes(range(256)), "page": "x" * 20_000}


def equal(found, expected):
    assert found == expected, f"found {found!r:.300}, expected {expected!r:.300}"


def raises(kind, call, *args, **options):
    try:
        result = call(*args, **options)
    except kind:
        return
    raise AssertionError(f"returned {result!r}, expected {kind.__name__}")


def about(seconds, expected):
    """Asserts that a remaining lifetime is what is left of `expected` seconds."""
    assert expected - 2 * TIMEOUT_S < seconds <= expected + 1, f"{seconds} s remain, expected about {expected}"


def expires_in(key, seconds):
    about(NODES[2].ttl(key), seconds)


def eventually(condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.02)


def concurrently(clients, count, call):
    """Returns the results of `count` calls from concurrent threads. Each call gets the next of the clients."""
    barrier = threading.Barrier(min(count, THREADS))
    with ThreadPoolExecutor(barrier.parties) as pool:

        def run(number):
            if number < barrier.parties:
                barrier.wait()
            return call(clients[number % len(clients)])

        return list(pool.map(run, range(count)))


def counts_exactly(clients, increment, count=400):
    """Asserts that concurrent increments of a counter at 0 return each number once."""
    equal(sorted(concurrently(clients, count, increment)), list(range(1, count + 1)))


def one_succeeds(clients, call):
    equal(sum(map(bool, concurrently(clients, THREADS, call))), 1)


def excludes(clients, lock):
    """Asserts that the context manager `lock(client)` protects a read-modify-write of a local counter."""
    total = 0

    def add(client):
        nonlocal total
        with lock(client):
            before = total
            time.sleep(0.005)
            total = before + 1

    concurrently(clients, 2 * THREADS, add)
    equal(total, 2 * THREADS)
