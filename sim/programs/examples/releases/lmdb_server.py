"""Serves list-append transactions on LMDB, in two processes."""

import tempfile
from functools import partial
from typing import Any

import lmdb
from json_http import Operations, serve

MAP_BYTES = 64 << 20
# A list of a few items then needs overflow pages.
ITEM_BYTES = 700


def execute(transaction: lmdb.Transaction, access: dict[str, Any]) -> list[int] | None:
    key = str(access["key"]).encode()
    items = bytes(transaction.get(key) or b"")
    if access["op"] == "append":
        transaction.put(key, items + str(access["value"]).encode().ljust(ITEM_BYTES))
        return None

    return [int(item) for item in items.split()]


def transact(environment: lmdb.Environment, accesses: list[dict[str, Any]]) -> list[list[int] | None]:
    has_write = any(access["op"] == "append" for access in accesses)
    with environment.begin(write=has_write) as transaction:
        return [execute(transaction, access) for access in accesses]


def back_up(environment: lmdb.Environment) -> None:
    with tempfile.TemporaryDirectory() as directory:
        environment.copy(directory, compact=True)


def start() -> Operations:
    environment = lmdb.open("db", map_size=MAP_BYTES)
    return {"transact": partial(transact, environment), "backup": partial(back_up, environment)}


serve(start, processes=2)
