"""A bank that retries a transaction after a lost connection.

The first try may have committed. Only with FIXED does a retry check that.
"""

import os
import time
from collections.abc import Callable
from typing import Any

import psycopg2
from flask import Flask, abort, request

app = Flask(__name__)
database: Any = None


def transaction(work: Callable[[Any], dict[str, Any]]) -> dict[str, Any]:
    global database
    for _ in range(5):
        try:
            if database is None or database.closed:
                database = psycopg2.connect(host="db", dbname="postgres", connect_timeout=2)
            with database, database.cursor() as cursor:
                # The locks of a client that has lost power must not block the others for long.
                cursor.execute("set local idle_in_transaction_session_timeout = '2s'")
                return work(cursor)
        except psycopg2.Error as error:
            app.logger.warning("retrying: %s", str(error).partition("\n")[0])
            time.sleep(0.2)
    raise abort(503)


@app.post("/transfers/<int:number>")
def transfer(number: int) -> dict[str, Any]:
    order = {**request.get_json(), "id": number}

    def work(cursor: Any) -> dict[str, Any]:
        cursor.execute("lock transfers in exclusive mode; select from transfers where id = %(id)s", order)
        if not (os.environ.get("FIXED") and cursor.rowcount):
            cursor.execute(
                """update accounts set balance = balance - %(amount)s where id = %(source)s;
                update accounts set balance = balance + %(amount)s where id = %(target)s;
                insert into transfers values (%(id)s)""",
                order,
            )
        return {}

    return transaction(work)


@app.get("/ledger")
def ledger() -> dict[str, Any]:
    def work(cursor: Any) -> dict[str, Any]:
        cursor.execute("select sum(balance), array(select id from transfers) from accounts")
        total, transfers = cursor.fetchone()
        return {"total": total, "transfers": transfers}

    return transaction(work)
