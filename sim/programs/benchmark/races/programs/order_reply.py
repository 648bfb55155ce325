"""A client sends its request, and then registers for the reply. A reply that arrives in between is dropped."""

import os
import queue
import sys
import threading

FIXED = "FIXED" in os.environ
REQUEST_ID = 1

requests: queue.SimpleQueue[int] = queue.SimpleQueue()
pending: dict[int, list[str]] = {}


def serve() -> None:
    request_id = requests.get()  # race
    if request_id in pending:  # race
        pending[request_id].append("pong")


def call(replies: list[str]) -> None:
    if FIXED:
        pending[REQUEST_ID] = replies
        requests.put(REQUEST_ID)
    else:
        requests.put(REQUEST_ID)  # race
        pending[REQUEST_ID] = replies  # race


server = threading.Thread(target=serve)
server.start()
received: list[str] = []
call(received)
server.join()

if not received:
    sys.exit("RACE: the reply was dropped")
