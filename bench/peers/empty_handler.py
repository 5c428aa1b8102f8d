"""One empty `latest` handler in the Python library. `bench/run counts` counts its round trips."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib import import_module
from urllib.parse import urlsplit

from sekali_app import Event
from sekali_app.dbapi import Handlers

URL = urlsplit(os.environ["DATABASE_URL"])


def connect() -> object:
    login = {"host": URL.hostname, "port": URL.port, "user": URL.username, "password": URL.password or ""}
    # The proxy that counts can read only an unencrypted connection.
    if URL.scheme == "mysql":
        return import_module("pymysql").connect(database=URL.path[1:], ssl_disabled=True, **login)
    return import_module("psycopg").connect(dbname=URL.path[1:], sslmode="disable", gssencmode="disable", **login)


webhooks = Handlers(secret=os.environ["WEBHOOK_SECRET"], connect=connect)


@webhooks.latest("research", "*")
def nothing(event: Event, cursor: object) -> None:
    pass


class Route(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status, answer = webhooks.answer(self.headers.get("Sekali-Signature", ""), body)
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)


webhooks.migrate()
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Route).serve_forever()
