"""Sends an empty request to JetStream's API. Usage: nats_admin.py HOST SUBJECT [USER PASSWORD]"""

import json
import os
import socket
import sys

PORT = 4222
TIMEOUT_SECONDS = 2


def main() -> None:
    host, subject, *login = sys.argv[1:]
    options = json.dumps({"user": login[0], "pass": login[1]} if login else {})
    inbox = f"inbox.{os.urandom(8).hex()}"

    with socket.create_connection((host, PORT), TIMEOUT_SECONDS) as link:
        link.sendall(f"CONNECT {options}\r\nSUB {inbox} 1\r\nPUB {subject} {inbox} 0\r\n\r\n".encode())
        lines = link.makefile("rb")
        for line in lines:
            if line.startswith(b"MSG"):
                reply = json.loads(lines.readline())
                sys.exit(reply.get("error"))
    sys.exit(f"{host} has closed the connection")


main()
