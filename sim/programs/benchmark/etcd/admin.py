"""Reads, compares or compacts the stores of etcd's members. Usage: admin.py read|compare|compact HOST,..."""

import json
import socket
import sys

PORT = 2379
TIMEOUT_SECONDS = 5
ALL_KEYS = {"key": "AA==", "range_end": "AA=="}


def post(host: str, path: str, request: dict[str, str]) -> bytes:
    """Returns the body of a reply of the JSON gateway, or exits. Importing `http.client` would slow each run."""
    text = json.dumps(request)
    try:
        with socket.create_connection((host, PORT), TIMEOUT_SECONDS) as link:
            link.sendall(f"POST /v3/{path} HTTP/1.0\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())
            head, _, body = link.makefile("rb").read().partition(b"\r\n\r\n")
    except OSError as error:
        sys.exit(f"{host} does not answer: {error}")

    if not head.startswith(b"HTTP/1.0 200"):
        sys.exit(f"{host} refuses {path}: {body.decode()}")
    return body


class Store:
    """A linearizable read of all keys of a member."""

    def __init__(self, host: str) -> None:
        reply = json.loads(post(host, "kv/range", ALL_KEYS))
        self.host = host
        self.revision: str = reply["header"]["revision"]
        self.entries: list[dict[str, str]] = reply.get("kvs", [])


def compare(first: Store, second: Store) -> None:
    if first.revision != second.revision:
        sys.exit(f"{first.host} is at revision {first.revision}, but {second.host} is at {second.revision}")
    if first.entries != second.entries:
        sys.exit(f"{first.host} has {first.entries}, but {second.host} has {second.entries}")


def main() -> None:
    command, hosts = sys.argv[1:]
    first, *others = [Store(host) for host in hosts.split(",")]

    if command == "compact":
        post(first.host, "kv/compaction", {"revision": first.revision})
    elif command == "compare":
        for other in others:
            compare(first, other)


main()
