"""A store on SQLite, with a thread for each connection. Port 8080 forwards each request over TLS to port 8443."""

import http.client
import sqlite3
import ssl
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

database = sqlite3.connect("store.db", check_same_thread=False, isolation_level=None)
database.execute("PRAGMA journal_mode = WAL")
database.execute("PRAGMA synchronous = FULL")
database.execute("CREATE TABLE IF NOT EXISTS pairs (key PRIMARY KEY, value)")
lock = threading.Lock()
trust = ssl.create_default_context(cafile="/tmp/certificate.pem")


class Store(BaseHTTPRequestHandler):
    def perform(self, body):
        with lock:
            if body:
                database.execute("REPLACE INTO pairs VALUES (?, ?)", (self.path, body))
            row = database.execute("SELECT value FROM pairs WHERE key = ?", (self.path,)).fetchone()
        return row[0] if row else b""

    def do_GET(self):
        reply = self.perform(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        self.send_response(200)
        self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)

    do_PUT = do_GET


class Proxy(Store):
    def perform(self, body):
        with closing(http.client.HTTPSConnection("localhost", 8443, context=trust)) as connection:
            connection.request(self.command, self.path, body)
            return connection.getresponse().read()


identity = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
identity.load_cert_chain("/tmp/certificate.pem", "/tmp/key.pem")
store = ThreadingHTTPServer(("localhost", 8443), Store)
store.socket = identity.wrap_socket(store.socket, server_side=True)
threading.Thread(target=store.serve_forever).start()
ThreadingHTTPServer(("", 8080), Proxy).serve_forever()
