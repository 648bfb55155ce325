"""Tries redis-py with TLS and a user: login.py PLAN HOST PORT.

PLAN is the JSON of `Plan` in secure.rs. Prints a JSON array with "ok" or the error of each attempt.
"""

import json
import sys

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

plan, host, port = json.loads(sys.argv[1]), sys.argv[2], int(sys.argv[3])


def outcome(attempt):
    kind = redis.RedisCluster if plan["is_cluster"] else redis.Redis
    login = {"username": plan["client"], "password": attempt["password"], "protocol": plan["resp"]}
    tls = {"ssl": True, "ssl_ca_certs": attempt["ca"]}
    try:
        # By default it retries a failed connection for several seconds.
        with kind(host=host, port=port, retry=Retry(NoBackoff(), 0), **login, **tls) as client:
            for key in attempt["keys"]:
                client.set(key, key)
            values = [client.get(key) for key in attempt["keys"]]
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        # redis-py turns the error code into a class.
        return f"{type(error).__name__}: {error}"
    return "ok" if values == [key.encode() for key in attempt["keys"]] else f"read {values}"


print(json.dumps([outcome(attempt) for attempt in plan["attempts"]]))
