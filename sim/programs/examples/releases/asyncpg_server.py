"""Serves list-append transactions over HTTP from a pool of asyncpg. A request is cancelled at its deadline."""

import asyncio
import json
from contextlib import AsyncExitStack, suppress
from functools import partial
from http import HTTPStatus
from typing import Any

import asyncpg

POOL_SIZE = 3
DEADLINE_SECONDS = 0.8
# The pool also applies this timeout to the release of the connection.
ACQUIRE_SECONDS = 5

APPEND = "insert into lists values ($1, array[$2::int]) on conflict (id) do update set items = lists.items || $2::int"
READ = "select items from lists where id = $1"


async def execute(connection: asyncpg.Connection, access: dict[str, Any]) -> list[int] | None:
    if access["op"] == "append":
        await connection.execute(APPEND, access["key"], access["value"])
        return None

    return await connection.fetchval(READ, access["key"]) or []


async def transact(pool: asyncpg.Pool, accesses: list[dict[str, Any]]) -> tuple[HTTPStatus, object]:
    try:
        async with (
            asyncio.timeout(DEADLINE_SECONDS),
            pool.acquire(timeout=ACQUIRE_SECONDS) as connection,
            connection.transaction(isolation="serializable"),
        ):
            return HTTPStatus.OK, [await execute(connection, access) for access in accesses]
    except (asyncpg.SerializationError, asyncpg.DeadlockDetectedError) as error:
        return HTTPStatus.CONFLICT, repr(error)
    except Exception as error:
        return HTTPStatus.INTERNAL_SERVER_ERROR, repr(error)


async def borrow_all(pool: asyncpg.Pool) -> tuple[HTTPStatus, object]:
    """Succeeds only if the pool can lend all its connections at once, and none is in a transaction."""
    async with AsyncExitStack() as stack:
        for _ in range(POOL_SIZE):
            connection = await stack.enter_async_context(pool.acquire(timeout=ACQUIRE_SECONDS))
            await connection.execute("select 1", timeout=DEADLINE_SECONDS)
            assert not connection.is_in_transaction()
    return HTTPStatus.OK, None


async def serve(pool: asyncpg.Pool, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(asyncio.IncompleteReadError, OSError):
        while True:
            head = await reader.readuntil(b"\r\n\r\n")
            if head.startswith(b"GET /pool"):
                status, result = await borrow_all(pool)
            else:
                length = int(head.lower().partition(b"content-length:")[2].split()[0])
                status, result = await transact(pool, json.loads(await reader.readexactly(length)))

            body = json.dumps(result)
            writer.write(f"HTTP/1.1 {status.value} \r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
    writer.close()


async def main() -> None:
    pool = await asyncpg.create_pool("postgresql://app@db/postgres?sslmode=disable", min_size=0, max_size=POOL_SIZE)
    server = await asyncio.start_server(partial(serve, pool), "0.0.0.0", 8000)
    await server.serve_forever()


asyncio.run(main())
