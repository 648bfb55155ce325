"""A client program that runs list-append transactions on MariaDB, at repeatable read."""

import json
import sys
from typing import Any

import pymysql
from pymysql.cursors import Cursor

READ = "select items from lists where id = %(key)s"
APPEND = "insert into lists values (%(key)s, %(value)s) on duplicate key update items = concat(items, ',', %(value)s)"


def execute(cursor: Cursor, access: dict[str, Any]) -> list[int] | None:
    if access["op"] == "append":
        cursor.execute(APPEND, access)
        return None

    cursor.execute(READ, access)
    row = cursor.fetchone()
    return [int(item) for item in row[0].split(",")] if row else []


def main() -> None:
    db = pymysql.connect(
        host="db", user="app", database="app", connect_timeout=1, read_timeout=1, ssl_disabled=True, defer_connect=True
    )
    for line in sys.stdin:
        error_outcome = "failed"
        try:
            if not db.open:
                db.connect()
            results = [execute(db.cursor(), access) for access in json.loads(line)["accesses"]]

            error_outcome = "unknown"
            db.commit()
            print(json.dumps({"ok": results}), flush=True)
        except pymysql.Error as error:
            # Closing the connection rolls its transaction back.
            if db.open:
                db.close()
            print(json.dumps({error_outcome: str(error)}), flush=True)


if __name__ == "__main__":
    main()
