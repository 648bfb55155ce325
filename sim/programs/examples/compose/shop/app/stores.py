"""Connections to Redis and PostgreSQL, with timeouts."""

import os
import threading
from pathlib import Path

import psycopg2
from redis import Redis, RedisError
from redis.backoff import NoBackoff
from redis.retry import Retry

PENDING = "orders:pending"
TIMEOUT_SECONDS = 2

# After one of these the outcome is unknown, and the next call connects again.
STORE_ERRORS = (RedisError, psycopg2.Error, OSError)


def connect_redis() -> Redis:
    client: Redis = Redis(
        host=os.environ["REDIS_HOST"],
        socket_timeout=TIMEOUT_SECONDS,
        socket_connect_timeout=TIMEOUT_SECONDS,
        retry=Retry(NoBackoff(), retries=0),
        decode_responses=True,
    )
    return client


def connect_postgres() -> psycopg2.extensions.connection:
    connection = psycopg2.connect(
        host=os.environ["DATABASE_HOST"],
        dbname=os.environ["DATABASE_NAME"],
        user=os.environ["DATABASE_USER"],
        password=Path(os.environ["DATABASE_PASSWORD_FILE"]).read_text().strip(),
        sslmode="disable",
        gssencmode="disable",
        connect_timeout=TIMEOUT_SECONDS,
        options=f"-c statement_timeout={TIMEOUT_SECONDS}s",
        # libpq has no read timeout, so TCP must detect a server that is gone.
        tcp_user_timeout=TIMEOUT_SECONDS * 1000,
        keepalives_idle=TIMEOUT_SECONDS,
        keepalives_interval=1,
        keepalives_count=2,
    )
    connection.autocommit = True
    return connection


class Database:
    """The fulfilled orders, behind one connection that threads share."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._connection: psycopg2.extensions.connection | None = None

    def fulfil(self, order: int) -> None:
        """Commits the order. A second call has no effect."""
        self._execute("INSERT INTO orders (value) VALUES (%s) ON CONFLICT DO NOTHING", order)

    def fulfilled(self) -> list[int]:
        return [value for (value,) in self._execute("SELECT value FROM orders ORDER BY value")]

    def _execute(self, statement: str, *values: int) -> list[tuple[int, ...]]:
        if not self._lock.acquire(timeout=TIMEOUT_SECONDS):
            raise TimeoutError("the database connection is busy")

        try:
            if self._connection is None or self._connection.closed:
                self._connection = connect_postgres()
            with self._connection.cursor() as cursor:
                cursor.execute(statement, values)
                return cursor.fetchall() if cursor.description else []
        finally:
            self._lock.release()
