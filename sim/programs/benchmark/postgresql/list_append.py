"""The workload `transactions` on PostgreSQL, with a row for each list."""

import json
import sys

# The library has no types.
import psycopg2  # type: ignore

DATABASE = "host=db user=app dbname=postgres connect_timeout=2 tcp_user_timeout=2000 sslmode=disable gssencmode=disable"
SERIALIZATION_FAILURE = "40001"
STATEMENTS = {
    "read": "select items from lists where id = %(key)s",
    "append": """insert into lists values (%(key)s, array[%(value)s])
                 on conflict (id) do update set items = lists.items || %(value)s""",
}


def execute(cursor: psycopg2.extensions.cursor, access: dict[str, object]) -> object:
    cursor.execute(STATEMENTS[str(access["op"])], access)
    if access["op"] == "append":
        return None

    row = cursor.fetchone()
    return row[0] if row else []


class Client:
    def __init__(self) -> None:
        self.connection: psycopg2.extensions.connection | None = None

    def connect(self) -> psycopg2.extensions.connection:
        if self.connection is None or self.connection.closed:
            self.connection = psycopg2.connect(DATABASE)
            self.connection.set_session(isolation_level="serializable")
        return self.connection

    def transact(self, accesses: list[dict[str, object]]) -> dict[str, object]:
        is_committing = False
        try:
            with self.connect() as connection, connection.cursor() as cursor:
                results = [execute(cursor, access) for access in accesses]
                is_committing = True
        except psycopg2.Error as error:
            may_have_committed = is_committing and error.pgcode != SERIALIZATION_FAILURE
            return {"unknown" if may_have_committed else "failed": str(error)}

        return {"ok": results}


def main() -> None:
    client = Client()
    for line in sys.stdin:
        print(json.dumps(client.transact(json.loads(line)["accesses"])), flush=True)


main()
