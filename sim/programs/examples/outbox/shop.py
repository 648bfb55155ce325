"""A shop that stores orders in an outbox in SQLite, from which a relay moves them to a queue.

Without FIXED the relay drops an order once it is queued, so a worker that dies loses it.
"""

import os
import sqlite3
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from redis import Redis, RedisError
from rq import Queue
from rq.job import Job

lock = threading.Lock()
database = sqlite3.connect("shop.db", isolation_level=None, check_same_thread=False)
database.executescript("pragma journal_mode=wal; pragma synchronous=full; create table if not exists outbox (id)")
queue = Queue(connection=Redis("redis", socket_timeout=1))


def sql(statement: str, *values: int) -> list[tuple[int]]:
    with lock:
        return database.execute(statement, values).fetchall()


def finishes_soon(job: Job) -> bool:
    for _ in range(6):
        time.sleep(0.5)
        if job.is_finished:
            return True
    return False


def relay() -> None:
    while True:
        time.sleep(0.2)
        try:
            for (order,) in sql("select id from outbox"):
                job = queue.enqueue("tasks.mail", order)
                if not os.environ.get("FIXED") or finishes_soon(job):
                    sql("delete from outbox where id = ?", order)
        except RedisError as error:
            print("relay:", error, flush=True)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        sql("insert into outbox values (?)", int(self.path.removeprefix("/orders/")))
        self.send_response(204)
        self.end_headers()


threading.Thread(target=relay, daemon=True).start()
ThreadingHTTPServer(("", 8000), Handler).serve_forever()
