"""The shop's API. `POST /orders/{value}` queues an order, and `GET /orders` lists the fulfilled ones."""

import json
import re
import signal
import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from stores import PENDING, STORE_ERRORS, Database, connect_redis

# 18 digits fit a bigint. A greater value would block the queue.
ORDER_PATH = re.compile(r"/orders/(-?[0-9]{1,18})")

queue = connect_redis()
database = Database()


class Handler(BaseHTTPRequestHandler):
    timeout = 5
    wbufsize = -1  # The headers and the body leave in one write.

    def do_GET(self) -> None:
        if self.path == "/health":
            self.reply(HTTPStatus.OK, "ok")
        elif self.path == "/orders":
            self.list_orders()
        else:
            self.reply(HTTPStatus.NOT_FOUND, {"error": "no such path"})

    def do_POST(self) -> None:
        if match := ORDER_PATH.fullmatch(self.path):
            self.queue_order(int(match[1]))
        else:
            self.reply(HTTPStatus.NOT_FOUND, {"error": "no such path"})

    def list_orders(self) -> None:
        try:
            orders = database.fulfilled()
        except STORE_ERRORS as error:
            self.reply_unavailable(error)
        else:
            self.reply(HTTPStatus.OK, orders)

    def queue_order(self, order: int) -> None:
        try:
            queue.rpush(PENDING, order)
        except STORE_ERRORS as error:
            self.reply_unavailable(error)
        else:
            self.reply(HTTPStatus.ACCEPTED, {"order": order})

    def reply_unavailable(self, error: Exception) -> None:
        self.log_error("%s failed: %r", self.requestline, error)
        self.reply(HTTPStatus.SERVICE_UNAVAILABLE, {"error": "the outcome is unknown; try again"})

    def reply(self, status: HTTPStatus, content: object) -> None:
        body = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """nginx keeps the access log."""


class Server(ThreadingHTTPServer):
    request_queue_size = 128


if __name__ == "__main__":
    # Process 1 ignores a signal that has no handler.
    signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit(0))
    with Server(("", 8000), Handler) as server:
        print("listening on port 8000")
        server.serve_forever()
