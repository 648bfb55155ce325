"""Moves orders from the queue in Redis to PostgreSQL.

Without RELIABLE_QUEUE=1 an order leaves Redis before its commit, so a crash or an outage in between loses it.
"""

import os
import signal
import time
from types import FrameType
from typing import cast

from stores import PENDING, STORE_ERRORS, Database, connect_redis

PROCESSING = "orders:processing"
POLL_SECONDS = 1  # Less than the socket's timeout.
RETRY_SECONDS = 0.5


class Worker:
    def __init__(self) -> None:
        self.queue = connect_redis()
        self.database = Database()
        self.is_stopping = False

    def stop(self, _signal: int, _frame: FrameType | None) -> None:
        self.is_stopping = True

    def run(self, is_reliable: bool) -> None:
        while not self.is_stopping:
            try:
                if is_reliable:
                    self.consume_reliably()
                else:
                    self.consume()
            except STORE_ERRORS as error:
                print(f"retrying after {error!r}")
                time.sleep(RETRY_SECONDS)

    def consume(self) -> None:
        while not self.is_stopping:
            job = cast(tuple[str, str] | None, self.queue.blpop([PENDING], POLL_SECONDS))
            if job is not None:
                _, order = job
                self.database.fulfil(int(order))

    def consume_reliably(self) -> None:
        self.recover()
        while not self.is_stopping:
            order = cast(str | None, self.queue.blmove(PENDING, PROCESSING, POLL_SECONDS, "LEFT", "RIGHT"))
            if order is not None:
                self.complete(order)
            else:
                # The BLMOVE of an abandoned connection can still take an order after the last recovery.
                self.recover()

    def recover(self) -> None:
        for order in cast(list[str], self.queue.lrange(PROCESSING, 0, -1)):
            self.complete(order)

    def complete(self, order: str) -> None:
        self.database.fulfil(int(order))
        self.queue.lrem(PROCESSING, 1, order)


if __name__ == "__main__":
    worker = Worker()
    signal.signal(signal.SIGTERM, worker.stop)
    print("waiting for orders")
    worker.run(is_reliable=os.environ.get("RELIABLE_QUEUE") == "1")
