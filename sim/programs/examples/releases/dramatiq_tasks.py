"""An actor of Dramatiq that records its argument. As a script, this file is the service that sends its messages."""

import dramatiq
from dramatiq.brokers.redis import MAINTENANCE_SCALE, RedisBroker
from json_http import Operations, serve
from redis import Redis

MAX_BACKOFF_MS = 2_000
HEARTBEAT_TIMEOUT_MS = 10_000

redis = Redis(host="redis")

# By default only one command in 1,000 requeues the messages of dead workers, which would take too long here.
broker = RedisBroker(client=redis, heartbeat_timeout=HEARTBEAT_TIMEOUT_MS, maintenance_chance=MAINTENANCE_SCALE)
dramatiq.set_broker(broker)


@dramatiq.actor(max_retries=None, min_backoff=MAX_BACKOFF_MS // 2, max_backoff=MAX_BACKOFF_MS)
def record(value: int) -> None:
    redis.sadd("done", value)


def add(value: int) -> None:
    record.send(value)


def read() -> list[int]:
    return [int(value) for value in redis.sort("done")]


def start() -> Operations:
    return {"add": add, "read": read}


if __name__ == "__main__":
    serve(start, processes=1)
