"""A mock of a mail service, which creates a file for each order that it mails."""

from socketserver import StreamRequestHandler, ThreadingTCPServer


class Handler(StreamRequestHandler):
    def handle(self) -> None:
        line = self.rfile.readline()
        if line.endswith(b"\n"):
            with open(f"mail-{int(line)}", "w"):
                self.wfile.write(b"\n")


ThreadingTCPServer(("", 2525), Handler).serve_forever()
