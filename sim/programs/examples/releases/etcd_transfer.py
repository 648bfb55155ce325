"""Makes a member of etcd the leader. Usage: etcd_transfer.py TARGET HOST,..."""

import json
import socket
import sys

PORT = 2379
TIMEOUT_SECONDS = 2


def post(host: str, path: str, request: dict[str, str]) -> bytes | None:
    """Returns the body of a successful reply. Importing `http.client` would slow each run."""
    text = json.dumps(request)
    try:
        with socket.create_connection((host, PORT), TIMEOUT_SECONDS) as link:
            link.sendall(f"POST /v3/maintenance/{path} HTTP/1.0\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())
            head, _, body = link.makefile("rb").read().partition(b"\r\n\r\n")
    except OSError:
        return None
    return body if head.startswith(b"HTTP/1.0 200") else None


def main() -> None:
    target, hosts = sys.argv[1:]
    if (status := post(target, "status", {})) is None:
        sys.exit(f"{target} does not answer")

    # Only the leader accepts the request.
    request = {"targetID": json.loads(status)["header"]["member_id"]}
    for host in hosts.split(","):
        if post(host, "transfer-leadership", request) is not None:
            return
    sys.exit("no member confirms the transfer")


main()
