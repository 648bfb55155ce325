"""Serves list-append transactions on an embedded DuckDB over HTTP, with a thread for each connection."""

import json
import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import duckdb

database = duckdb.connect("lists.db", config={"autoinstall_known_extensions": False})


def execute(cursor: duckdb.DuckDBPyConnection, access: dict[str, Any]) -> list[int] | None:
    # A bound parameter would make the package search for pandas in each call, which slows a run.
    key = int(access["key"])
    if access["op"] == "append":
        cursor.execute(
            f"insert into lists values ({key}, '{access['value']:d}') "
            "on conflict do update set items = items || ',' || excluded.items"
        )
        return None

    rows = cursor.execute(f"select items from lists where id = {key}").fetchall()
    return [int(item) for (items,) in rows for item in items.split(",")]


def transact(accesses: list[dict[str, Any]]) -> list[list[int] | None]:
    with database.cursor() as cursor:
        cursor.execute("begin")
        results = [execute(cursor, access) for access in accesses]
        cursor.execute("commit")
        return results


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        try:
            if self.path == "/checkpoint":
                database.cursor().execute("checkpoint")
                self.reply(HTTPStatus.OK, None)
            else:
                self.reply(HTTPStatus.OK, transact(json.loads(body)))
        except (duckdb.TransactionException, duckdb.ConstraintException) as error:
            self.reply(HTTPStatus.CONFLICT, str(error))

    def reply(self, status: HTTPStatus, result: object) -> None:
        body = json.dumps(result)
        self.wfile.write(
            f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        )


if __name__ == "__main__":
    if sys.argv[1] == "create":
        database.execute("create table lists (id integer primary key, items text)")
        database.close()
    else:
        ThreadingHTTPServer(("", 8000), Handler).serve_forever()
