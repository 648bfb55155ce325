"""A client program for the workload `set`, on redis-py. Usage: sentinel_client.py SENTINEL,SENTINEL,..."""

import json
import sys
from typing import Any

from redis import ReadOnlyError, Redis, RedisError
from redis.sentinel import MasterNotFoundError, Sentinel


def perform(primary: Redis, request: dict[str, Any]) -> dict[str, Any]:
    try:
        if request["op"] == "add":
            return {"ok": primary.sadd("elements", request["value"])}
        return {"ok": [int(element) for element in primary.smembers("elements")]}
    except (MasterNotFoundError, ReadOnlyError) as error:
        return {"failed": type(error).__name__}
    except RedisError as error:
        return {"unknown": str(error)}


def main() -> None:
    sentinels = Sentinel([(host, 26379) for host in sys.argv[1].split(",")], socket_timeout=0.2)
    primary = sentinels.master_for("main", socket_timeout=3)
    for line in sys.stdin:
        print(json.dumps(perform(primary, json.loads(line))), flush=True)


if __name__ == "__main__":
    main()
