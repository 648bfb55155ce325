"""A replicated counter with one bug. Usage: counter.py NAME NAME,NAME,...

The first node numbers the increments. An increment or a read returns only when a majority has its value on disk, so
that every later read finds it.
"""

import os
import sys
import threading
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

NAME = sys.argv[1]
NODES = sys.argv[2].split(",")
MAJORITY = len(NODES) // 2
PORT = 8000
LOCK = threading.RLock()


def store(value: int) -> int:
    """Raises the number on this node's disk to `value`, and returns the number."""
    with LOCK, open("counter.log", "a+") as log:
        log.seek(0)
        stored = max((int(line) for line in log if line.strip().isdigit()), default=0)
        if value > stored:
            log.write(f"\n{value}\n")
            log.flush()
        os.fsync(log.fileno())
        return max(value, stored)


def call(node: str, path: str) -> int:
    connection = HTTPConnection(node, PORT, timeout=0.05)
    try:
        connection.request("POST", path)
        return int(connection.getresponse().read())
    except (HTTPException, ValueError) as error:
        raise OSError(f"bad reply from {node}") from error
    finally:
        connection.close()


def replicate(value: int) -> int:
    """Stores `value` on a majority, and returns the highest number that they have."""
    numbers = [store(value)]
    for node in NODES:
        try:
            if node != NAME:
                numbers.append(call(node, f"/store/{value}"))
        except OSError as error:
            print(f"cannot reach {node}: {error}", flush=True)

    if len(numbers) < MAJORITY:
        raise OSError("no majority")
    return max(numbers)


def serve(path: str) -> int:
    if path.startswith("/store/"):
        return store(int(path.removeprefix("/store/")))
    if path == "/increment" and NAME != NODES[0]:
        return call(NODES[0], path)

    # A read stores its value too, because the increment that wrote it may not have reached a majority.
    if path == "/increment":
        with LOCK:
            value = store(store(0) + 1)
    else:
        value = replicate(0)
    replicate(value)
    return value


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            status, body = 200, str(serve(self.path))
        except OSError as error:
            status, body = 500, str(error)
        self.wfile.write(f"HTTP/1.0 {status} -\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())


# A new file is durable only after an fsync of its directory.
store(0)
os.fsync(os.open(".", os.O_RDONLY))

ThreadingTCPServer.allow_reuse_address = True
ThreadingTCPServer(("", PORT), Handler).serve_forever()
