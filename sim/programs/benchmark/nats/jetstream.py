"""A stream with a replica on each node, as the workload `log`. Usage: jetstream.py create|serve HOST,..."""

import json
import random
import socket
import sys
import time

HOSTS = sys.argv[2].split(",")
PORT = 4222
TIMEOUT_SECONDS = 0.8
PING_SECONDS = 0.1
RETRY_SECONDS = 0.1
READ_ATTEMPTS = 3

STREAM = "log"
SUBJECTS = "values.*"
NO_RESPONDERS = "NATS/1.0 503"
STREAM_NOT_FOUND = 10059


class NoResponders(OSError):
    """The node knows no subscriber of the subject."""


class StreamNotFound(OSError):
    """The cluster does not know the stream."""


class Message:
    def __init__(self, head: bytes, body: bytes) -> None:
        self.status, *lines = head.decode().strip().split("\r\n")
        self.headers = dict(line.split(": ", 1) for line in lines)
        self.body = body


class Link:
    """A connection with its own inbox. After an error it must be closed, since a late reply may follow."""

    def __init__(self, host: str) -> None:
        self.socket = socket.create_connection((host, PORT), PING_SECONDS)
        self.input = self.socket.makefile("rb")
        self.inbox = f"inbox.{random.getrandbits(60)}"

        options = json.dumps({"verbose": False, "headers": True, "no_responders": True})
        self.socket.sendall(f"CONNECT {options}\r\nSUB {self.inbox} 1\r\n".encode())

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def ping(self) -> None:
        self.socket.settimeout(PING_SECONDS)
        self.socket.sendall(b"PING\r\n")
        while (line := self.input.readline()) != b"PONG\r\n":
            if not line:
                raise OSError("the connection is closed")
        self.socket.settimeout(TIMEOUT_SECONDS)

    def send(self, subject: str, body: object) -> None:
        text = json.dumps(body)
        self.socket.sendall(f"PUB {subject} {self.inbox} {len(text)}\r\n{text}\r\n".encode())

    def receive(self) -> Message:
        while words := self.input.readline().split():
            if words[0] == b"PING":
                self.socket.sendall(b"PONG\r\n")
            elif words[0] in (b"MSG", b"HMSG"):
                size = int(words[-1])
                data = self.input.read(size + 2)
                if len(data) < size + 2:
                    break

                head_size = int(words[-2]) if words[0] == b"HMSG" else 0
                return Message(data[:head_size], data[head_size:size])
        raise OSError("the connection is closed")

    def call(self, subject: str, body: object) -> dict[str, object]:
        self.send(subject, body)
        message = self.receive()
        if message.status.startswith(NO_RESPONDERS):
            raise NoResponders("no responders")

        reply = json.loads(message.body)
        if error := reply.get("error"):
            kind = StreamNotFound if error.get("err_code") == STREAM_NOT_FOUND else OSError
            raise kind(error.get("description"))
        return dict(reply)


def create(link: Link) -> None:
    config = {"name": STREAM, "subjects": [SUBJECTS], "num_replicas": len(HOSTS), "allow_direct": True}
    link.call(f"$JS.API.STREAM.CREATE.{STREAM}", config)


def append(link: Link, value: object) -> object:
    try:
        return link.call(f"values.{random.getrandbits(40)}", value)["seq"]
    except NoResponders:
        # A stream that has vanished is created again, so that it shows as lost entries and not as an outage.
        try:
            link.call(f"$JS.API.STREAM.INFO.{STREAM}", {})
        except StreamNotFound:
            create(link)
        raise


def read_replica(link: Link) -> list[tuple[int, object]]:
    # A plain `batch` can deadlock with a write (nats-server, pull request 7458). So each entry has its own subject.
    link.send(f"$JS.API.DIRECT.GET.{STREAM}", {"multi_last": [SUBJECTS]})

    entries = []
    offset = 0
    while (message := link.receive()).body:
        # Replies between servers may be dropped. Each names its predecessor, which shows that.
        if int(message.headers.get("Nats-Last-Sequence", 0)) != offset:
            raise OSError("a reply was dropped")

        offset = int(message.headers["Nats-Sequence"])
        entries.append((offset, json.loads(message.body)))
    return entries


def read(link: Link) -> list[tuple[int, int]]:
    # Any replica may answer, and any read may be a final one. So a read counts only if it reaches a fresh marker.
    marker = f"marker {random.getrandbits(60)}"
    append(link, marker)

    for _ in range(READ_ATTEMPTS):
        entries = read_replica(link)
        if any(value == marker for _, value in entries):
            return [(offset, value) for offset, value in entries if isinstance(value, int)]
        time.sleep(RETRY_SECONDS)
    raise OSError("the replica is behind")


def connect(links: dict[str, Link]) -> str | None:
    """Returns a random host that answers. Each gets two tries, since the first may find an old connection."""
    for host in random.sample(HOSTS, len(HOSTS)) * 2:
        try:
            if host not in links:
                links[host] = Link(host)
            links[host].ping()
            return host
        except OSError:
            if host in links:
                links.pop(host).close()
    return None


def attempt(links: dict[str, Link], request: dict[str, object]) -> dict[str, object]:
    if (host := connect(links)) is None:
        return {"failed": "no host answers"}

    try:
        if request["op"] == "append":
            return {"ok": append(links[host], request["value"])}
        if request["op"] == "read":
            return {"ok": read(links[host])}
        create(links[host])
        return {"ok": None}
    except (OSError, ValueError) as error:
        links.pop(host).close()
        return {"unknown": f"{host}: {error}"}


def main() -> None:
    links: dict[str, Link] = {}
    if sys.argv[1] == "create":
        while "ok" not in attempt(links, {"op": "create"}):
            time.sleep(RETRY_SECONDS)
        return

    for line in sys.stdin:
        print(json.dumps(attempt(links, json.loads(line))), flush=True)


main()
