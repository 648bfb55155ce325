"""The job that a worker runs for each order."""

import socket


def mail(order: int) -> None:
    with socket.create_connection(("mail", 2525), timeout=20) as server:
        server.sendall(f"{order}\n".encode())
        if not server.recv(1):
            raise ConnectionError("the mail service has not confirmed the order")
