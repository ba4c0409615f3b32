"""The third hop. It keeps one session with PostgreSQL. A variant named bad fails."""

import http.server
import os
import sys
import threading

import psycopg2

variant = sys.argv[1]
lock = threading.Lock()
session = psycopg2.connect(host=os.environ["DB_HOST"], port=os.environ["DB_PORT"])
session.autocommit = True


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        status, text = 500, "broken"
        if variant != "bad":
            with lock, session.cursor() as cursor:
                cursor.execute("INSERT INTO orders VALUES (%s)", [self.headers["Dona-Caller"]])
            status, text = 200, f"ledger={variant}"
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:
        pass


http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
