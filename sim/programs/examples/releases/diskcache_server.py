"""Serves the workload `key-value` from an `Index` of DiskCache, which never evicts, in two processes."""

import os
from contextlib import nullcontext
from functools import partial

from diskcache import Index
from json_http import Operations, serve

VALUE_BYTES = int(os.environ["VALUE_BYTES"])
LOCKED_READS = bool(os.environ["LOCKED_READS"])


def encode(value: int) -> bytes:
    return str(value).encode().ljust(VALUE_BYTES)


def get(index: Index, key: str) -> int | None:
    with index.transact() if LOCKED_READS else nullcontext():
        stored = index.get(key)
    return None if stored is None else int(stored)


def put(index: Index, key: str, value: int) -> None:
    index[key] = encode(value)


def cas(index: Index, key: str, value: int, expected: int | None = None) -> bool:
    with index.transact():
        if get(index, key) != expected:
            return False
        put(index, key, value)
        return True


def start() -> Operations:
    index = Index("index")
    return {operation.__name__: partial(operation, index) for operation in (get, put, cas)}


serve(start, processes=2)
