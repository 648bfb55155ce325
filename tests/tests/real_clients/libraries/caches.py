"""Caches and session stores. In each function, `a`, `b` and `c` are clients of different nodes."""

import asyncio
import time
from datetime import datetime, timedelta

from support import (
    LONG,
    NODES,
    THREADS,
    URLS,
    VALUE,
    about,
    concurrently,
    counts_exactly,
    equal,
    eventually,
    excludes,
    expires_in,
    one_succeeds,
    raises,
)

MANY = {f"many{number}": [number] for number in range(20)}


def django_caches(backend):
    """Configures Django with a cache for each node, and returns the caches."""
    import django
    from django.conf import settings
    from django.core.cache import caches

    aliases = dict(zip(["default", "b", "c"], URLS, strict=True))
    configs = {alias: {"BACKEND": backend, "LOCATION": url, "KEY_PREFIX": backend} for alias, url in aliases.items()}
    settings.configure(CACHES=configs, SECRET_KEY="test")
    django.setup()
    return [caches[alias] for alias in aliases]


def django_cache_api(caches):
    """Returns the checks of the methods that every Django cache backend has."""
    a, b, c = caches

    def set_get_delete():
        a.set("value", VALUE, LONG)
        equal((b.get("value"), c.has_key("value"), c.get("absent", 7)), (VALUE, True, 7))
        expires_in(a.make_key("value"), LONG)
        one_succeeds(caches, lambda cache: cache.delete("value"))
        equal("value" in c, False)

    def add():
        one_succeeds(caches, lambda cache: cache.add("added", 1, LONG))
        expires_in(a.make_key("added"), LONG)
        equal((b.add("added", 2), c.get("added")), (False, 1))
        equal((a.get_or_set("default", 1), b.get_or_set("default", 2)), (1, 1))

    def many():
        a.set_many(MANY, LONG)
        equal(b.get_many([*MANY, "absent"]), MANY)
        for key in MANY:
            expires_in(a.make_key(key), LONG)
        c.delete_many(list(MANY))
        equal(a.get_many(list(MANY)), {})

    def touch():
        a.set("touched", 1, LONG)
        equal((b.touch("touched", 2 * LONG), b.touch("absent", LONG)), (True, False))
        expires_in(a.make_key("touched"), 2 * LONG)
        equal((c.touch("touched", None), NODES[0].ttl(a.make_key("touched"))), (True, -1))
        equal(a.touch("touched", 1), True)
        eventually(lambda: b.get("touched") is None)

    def incr_and_decr():
        a.set("counter", 0, LONG)
        counts_exactly(caches, lambda cache: cache.incr("counter"))
        equal((b.get("counter"), c.decr("counter", 401)), (400, -1))
        expires_in(a.make_key("counter"), LONG)
        raises(ValueError, a.incr, "absent")

    def versions():
        a.set("versioned", "x")
        equal(b.incr_version("versioned"), 2)
        equal((c.get("versioned"), c.get("versioned", version=2)), (None, "x"))
        equal((a.decr_version("versioned", version=2), b.get("versioned")), (1, "x"))

    def asynchronous():
        async def run():
            equal((await a.aadd("async", 1), await b.aadd("async", 2)), (True, False))
            equal((await c.aincr("async"), await a.atouch("async", LONG)), (2, True))
            equal((await b.adelete("async"), await c.aget("async")), (True, None))

        asyncio.run(run())

    def clear():
        a.set("cleared", 1)
        b.clear()
        equal(c.get("cleared"), None)

    return [set_get_delete, add, many, touch, incr_and_decr, versions, asynchronous, clear]


def django_cache():
    return django_cache_api(django_caches("django.core.cache.backends.redis.RedisCache"))


def django_sessions():
    caches = django_caches("django.core.cache.backends.redis.RedisCache")
    from django.contrib.sessions.backends.base import CreateError, UpdateError
    from django.contrib.sessions.backends.cache import SessionStore
    from django.test import override_settings

    def session(node, key=None):
        with override_settings(SESSION_CACHE_ALIAS=["default", "b", "c"][node]):
            return SessionStore(key)

    def created():
        new = session(0)
        new["user"] = "ada"
        new.create()
        return new.session_key

    def save_and_load():
        key = created()
        loaded = session(1, key)
        equal((loaded.exists(key), loaded["user"]), (True, "ada"))
        loaded["user"] = "bob"
        loaded.set_expiry(LONG)
        loaded.save()
        equal(session(2, key)["user"], "bob")
        expires_in(caches[0].make_key(loaded.cache_key), LONG)

    def colliding_keys():
        # Each has loaded the session, which then disappears, so all try to create the same key.
        key = created()
        rivals = [session(number % 3, key) for number in range(THREADS)]
        equal({rival["user"] for rival in rivals}, {"ada"})
        session(0).delete(key)
        raises(UpdateError, rivals[0].save)

        def create(rival):
            try:
                rival.save(must_create=True)
            except CreateError:
                return False
            return True

        one_succeeds(rivals, create)

    def cycle_and_flush():
        old = created()
        cycled = session(1, old)
        cycled.cycle_key()
        new = cycled.session_key
        equal((session(2).exists(old), session(2, new)["user"]), (False, "ada"))
        cycled.flush()
        equal(session(0).exists(new), False)

    def expiry():
        expiring = session(1, created())
        expiring.set_expiry(1)
        expiring.save()
        eventually(lambda: not session(2).exists(expiring.session_key))

    def asynchronous():
        async def run():
            new = session(0)
            await new.aset("user", "ada")
            await new.acreate()
            loaded = session(1, new.session_key)
            equal(await loaded.aget("user"), "ada")
            await loaded.aflush()
            equal(await session(2).aexists(new.session_key), False)

        asyncio.run(run())

    return [save_and_load, colliding_keys, cycle_and_flush, expiry, asynchronous]


def django_redis():
    a, b, c = caches = django_caches("django_redis.cache.RedisCache")

    def conditional_set():
        equal((a.set("cond", 1, xx=True), b.set("cond", 2, nx=True)), (False, True))
        equal((c.set("cond", 3, nx=True), a.set("cond", 4, xx=True), b.get("cond")), (False, True, 4))

    def incr_without_key_check():
        equal((a.incr("unchecked", 5, ignore_key_check=True), b.get("unchecked")), (5, 5))

    def incr_beyond_64_bits():
        # The script fails, and django-redis falls back to GET and SET.
        a.set("big", 2**63 - 1)
        equal((b.incr("big"), c.get("big")), (2**63, 2**63))

    def lifetimes():
        a.set("life", 1, None)
        equal((b.ttl("life"), b.pttl("life"), b.ttl("absent")), (None, None, 0))
        changes = [
            lambda seconds: a.expire("life", seconds),
            lambda seconds: b.pexpire("life", 1000 * seconds),
            lambda seconds: c.expire_at("life", datetime.now() + timedelta(seconds=seconds)),
            lambda seconds: a.pexpire_at("life", datetime.now() + timedelta(seconds=seconds)),
        ]
        for factor, change in enumerate(changes, 1):
            equal(change(factor * LONG), True)
            about(b.ttl("life"), factor * LONG)
            about(c.pttl("life") / 1000, factor * LONG)
        equal((a.persist("life"), b.persist("life"), c.ttl("life")), (True, False, None))

    def patterns():
        a.set_many({**MANY, "other": 1})
        equal(sorted(b.keys("many*")), sorted(MANY))
        equal(set(c.iter_keys("many*")), set(MANY))
        equal(a.delete_pattern("many*"), len(MANY))
        equal(b.get_many([*MANY, "other"]), {"other": 1})

    def lock():
        with a.lock("lock", timeout=LONG):
            equal(b.lock("lock").acquire(blocking=False), False)
        excludes(caches, lambda cache: cache.lock("lock", timeout=LONG, sleep=0.01))

    def sets():
        equal((a.sadd("set", 1, 2), b.smembers("set")), (2, {1, 2}))

    def hashes():
        equal((a.hset("hash", "field", 1), b.hkeys("hash")), (1, ["field"]))

    def sorted_sets():
        equal((a.zadd("ranks", {"x": 1}), b.zrange("ranks", 0, -1)), (1, ["x"]))

    extensions = [conditional_set, incr_without_key_check, incr_beyond_64_bits, lifetimes, patterns, lock]
    return [*django_cache_api(caches), *extensions, sets, hashes, sorted_sets]


def cachelib():
    from cachelib import RedisCache

    a, b, c = caches = [RedisCache(node, key_prefix="lib:", check_connection=True) for node in NODES]

    def set_get_delete():
        equal(a.set("value", VALUE, LONG), True)
        equal((b.get("value"), c.has("value"), c.get("absent")), (VALUE, True, None))
        expires_in("lib:value", LONG)
        one_succeeds(caches, lambda cache: cache.delete("value"))
        equal(c.has("value"), False)

    def add():
        one_succeeds(caches, lambda cache: cache.add("added", 1, LONG))
        expires_in("lib:added", LONG)
        equal((b.add("added", 2), c.get("added")), (False, 1))

    def many():
        for remove in [c.delete_many, c.unlink]:
            equal(a.set_many(MANY, LONG), list(MANY))
            equal((b.get_dict(*MANY), b.get_many("many1", "absent")), (MANY, [[1], None]))
            equal(remove(*MANY), list(MANY))

    def inc_and_dec():
        counts_exactly(caches, lambda cache: cache.inc("counter"))
        equal((b.dec("counter", 100), c.get("counter")), (300, 300))

    def clear():
        unprefixed = RedisCache(NODES[0])
        a.set("cleared", 1)
        unprefixed.set("kept", 1)
        equal((b.clear(), c.has("cleared"), unprefixed.has("kept")), (True, False, True))
        equal((unprefixed.clear(), unprefixed.has("kept")), (True, False))

    return [set_get_delete, add, many, inc_and_dec, clear]


def flask_caching():
    from flask import Flask
    from flask_caching import Cache

    def cache(url):
        return Cache(Flask("app"), config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url})

    a, b, c = caches = [cache(url) for url in URLS]

    def set_get_delete():
        a.set("value", VALUE, timeout=LONG)
        equal(b.get("value"), VALUE)
        equal((c.delete("value"), a.get("value")), (True, None))

    def add():
        one_succeeds(caches, lambda cache: cache.add("added", 1, timeout=LONG))

    def memoize():
        calls = []

        @a.memoize(LONG)
        def square(number):
            calls.append(number)
            return number**2

        equal((square(2), square(2), calls), (4, 4, [2]))

    def clear():
        a.set("cleared", 1, timeout=LONG)
        b.clear()
        equal(c.get("cleared"), None)

    return [set_get_delete, add, memoize, clear]


def flask_session():
    from flask import Flask, session
    from flask_session import Session

    app = Flask("app")
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=NODES[0])
    Session(app)

    @app.route("/")
    def view():
        session["views"] = session.get("views", 0) + 1
        return str(session["views"])

    @app.route("/logout")
    def logout():
        session.clear()
        return "gone"

    def save_load_and_clear():
        client = app.test_client()
        equal([client.get(path).text for path in ["/", "/", "/logout", "/"]], ["1", "2", "gone", "1"])

    return [save_load_and_clear]


def dogpile():
    from dogpile.cache import make_region
    from dogpile.cache.api import NO_VALUE

    def region(url, **arguments):
        return make_region().configure("dogpile.cache.redis", arguments={"url": url, **arguments})

    locking = {"distributed_lock": True, "thread_local_lock": False, "lock_timeout": LONG, "lock_sleep": 0.01}
    a, b, c = regions = [region(url, redis_expiration_time=LONG, **locking) for url in URLS]

    def set_get_delete():
        for writer in [region(URLS[0]), a]:
            writer.set("value", VALUE)
            equal((b.get("value"), b.get_value_metadata("value").payload), (VALUE, VALUE))
            c.delete("value")
            equal(a.get("value"), NO_VALUE)

    def many():
        # Without an expiration time it sends MSET, and with one a MULTI block.
        for writer in [region(URLS[0]), a]:
            c.delete_multi(list(MANY))
            equal(b.get_multi(list(MANY)), [NO_VALUE] * len(MANY))
            writer.set_multi(MANY)
            equal(b.get_multi(list(MANY)), list(MANY.values()))
        for key in MANY:
            expires_in(key, LONG)

    def decorators():
        calls = []

        @a.cache_on_arguments()
        def square(number):
            calls.append(number)
            return number**2

        @b.cache_multi_on_arguments()
        def cubes(*numbers):
            calls.extend(numbers)
            return [number**3 for number in numbers]

        equal((square(2), square(2), cubes(3, 4), cubes(4, 5)), (4, 4, [27, 64], [64, 125]))
        square.invalidate(2)
        equal((square(2), calls), (4, [2, 3, 4, 5, 2]))

    def one_creator_under_the_lock():
        calls = []

        def create():
            calls.append(None)
            time.sleep(0.1)
            return "created"

        values = concurrently(regions, THREADS, lambda region: region.get_or_create("slow", create))
        equal((values, len(calls)), (["created"] * THREADS, 1))

    return [set_get_delete, many, decorators, one_creator_under_the_lock]
