"""The locks of redis-py."""

import asyncio

import redis.asyncio
from redis.exceptions import LockNotOwnedError
from support import LONG, NODES, URLS, equal, eventually, excludes, expires_in, raises


def redis_py():
    a, b, c = NODES

    def acquire_extend_release():
        for node, other in [(a, b), (b, c), (c, a)]:
            lock, rival = node.lock("lock", timeout=LONG), other.lock("lock")
            equal((lock.acquire(blocking=False), rival.acquire(blocking_timeout=0.01)), (True, False))
            equal((lock.owned(), rival.owned(), rival.locked()), (True, False, True))
            lock.extend(LONG)
            expires_in("lock", 2 * LONG)
            lock.extend(3 * LONG, replace_ttl=True)
            expires_in("lock", 3 * LONG)
            lock.reacquire()
            expires_in("lock", LONG)
            lock.release()
            equal(rival.locked(), False)

    def expired_holder_cannot_touch_the_next_lock():
        expired, holder = a.lock("expiring", timeout=0.1), b.lock("expiring", timeout=LONG)
        equal(expired.acquire(), True)
        eventually(lambda: holder.acquire(blocking=False))
        raises(LockNotOwnedError, expired.extend, LONG)
        raises(LockNotOwnedError, expired.reacquire)
        raises(LockNotOwnedError, expired.release)
        equal(holder.owned(), True)
        expires_in("expiring", LONG)

    def mutual_exclusion():
        excludes(NODES, lambda node: node.lock("contended", timeout=LONG, sleep=0.01))

    def asynchronous():
        async def run():
            async with redis.asyncio.from_url(URLS[0]) as node, node.lock("async", timeout=LONG) as lock:
                equal((await lock.owned(), b.lock("async").acquire(blocking=False)), (True, False))
                await lock.extend(LONG)
                expires_in("async", 2 * LONG)
                await lock.reacquire()
                expires_in("async", LONG)

        asyncio.run(run())
        equal(c.lock("async").locked(), False)

    return [acquire_extend_release, expired_holder_cannot_touch_the_next_lock, mutual_exclusion, asynchronous]
