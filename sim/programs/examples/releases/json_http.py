"""An HTTP server whose requests and replies are JSON, with a thread for each connection."""

import json
import os
from collections.abc import Callable
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

PORT = 8000

Operations = dict[str, Callable[..., Any]]


def serve(start: Callable[[], Operations], processes: int) -> None:
    """Calls `start` in each process. A POST to `/NAME` then calls that operation, with the fields of its body."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            result = json.dumps(operations[self.path[1:]](**json.loads(body or "{}")))
            head = f"HTTP/1.1 {HTTPStatus.OK.value} OK\r\nContent-Length: {len(result)}\r\n\r\n"
            self.wfile.write((head + result).encode())

    server = ThreadingHTTPServer(("", PORT), Handler)

    # The processes share the socket. A store must not be open across a fork.
    for _ in range(processes - 1):
        if os.fork() == 0:
            break
    operations = start()

    # Nothing requests a shutdown, so an idle server need not poll for one.
    server.serve_forever(poll_interval=3600)
