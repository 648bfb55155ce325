"""The rate limiters of limits, directly and through Flask-Limiter."""

import asyncio
import time

from support import URLS, about, concurrently, equal, eventually

HOUR = 3600


def limits():
    from flask import Flask
    from flask_limiter import Limiter
    from limits import aio, parse, strategies
    from limits.storage import storage_from_string

    storages = [storage_from_string(url) for url in URLS]
    a, b, c = limiters = [strategies.FixedWindowRateLimiter(storage) for storage in storages]
    limit = parse("50/hour")

    def fixed_window():
        equal([storage.check() for storage in storages], [True] * 3)
        equal((a.hit(limit, "one", cost=49), b.test(limit, "one")), (True, True))
        stats = c.get_window_stats(limit, "one")
        equal(stats.remaining, 1)
        about(stats.reset_time - time.time(), HOUR)
        equal((b.hit(limit, "one"), c.hit(limit, "one"), a.test(limit, "one")), (True, False, False))
        b.clear(limit, "one")
        equal(c.get_window_stats(limit, "one").remaining, 50)

    def fixed_window_under_contention():
        equal(sum(concurrently(limiters, 120, lambda limiter: limiter.hit(limit, "many"))), 50)

    def fixed_window_reopens():
        short = parse("1/second")
        equal(a.hit(short, "short"), True)
        eventually(lambda: b.hit(short, "short"))

    def asynchronous():
        async def run():
            storage = storage_from_string(f"async+{URLS[0]}", implementation="redispy")
            limiter = aio.strategies.FixedWindowRateLimiter(storage)
            equal([await limiter.hit(limit, "async", cost=30) for _ in range(2)], [True, False])
            await limiter.clear(limit, "async")
            equal(await limiter.test(limit, "async"), True)

        asyncio.run(run())

    def flask_limiter():
        def serve(url):
            app = Flask("app")
            Limiter(lambda: "user", app=app, storage_uri=url, default_limits=["10/hour"], headers_enabled=True)
            app.add_url_rule("/", "page", lambda: "hello")
            return app

        responses = concurrently([serve(url) for url in URLS], 30, lambda app: app.test_client().get("/"))
        equal(sorted(response.status_code for response in responses), [200] * 10 + [429] * 20)
        equal({response.headers["X-RateLimit-Limit"] for response in responses}, {"10"})

    def enforces(strategy):
        limiter = strategy(storages[0])
        equal([limiter.hit(limit, strategy.__name__, cost=30) for _ in range(2)], [True, False])

    def sliding_window():
        enforces(strategies.SlidingWindowCounterRateLimiter)

    def moving_window():
        enforces(strategies.MovingWindowRateLimiter)

    def reset():
        a.hit(limit, "reset")
        storages[0].reset()
        equal(b.get_window_stats(limit, "reset").remaining, 50)

    fixed = [fixed_window, fixed_window_under_contention, fixed_window_reopens, asynchronous, flask_limiter]
    return [*fixed, sliding_window, moving_window, reset]
