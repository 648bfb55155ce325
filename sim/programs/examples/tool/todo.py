"""A to-do list: `todo.py add N` and `todo.py list`. Without FIXED it saves without an fsync."""

import json
import os
import sys


def load() -> list[int]:
    if not os.path.exists("todo.json"):
        return []
    with open("todo.json") as file:
        return list(json.load(file))


def save(items: list[int]) -> None:
    with open("todo.new", "w") as file:
        json.dump(items, file)
        if os.environ.get("FIXED"):
            file.flush()
            os.fsync(file.fileno())

    os.rename("todo.new", "todo.json")
    if os.environ.get("FIXED"):
        os.fsync(os.open(".", os.O_RDONLY))


if __name__ == "__main__":
    if sys.argv[1] == "add":
        save([*load(), int(sys.argv[2])])
    else:
        print(json.dumps(load()))
