"""The tour's Python service. It has no Dodona code: dona run gives it a port and mTLS."""
import http.server
import os
import sys


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        with open(sys.argv[1], "a") as log:
            log.write(f"{self.headers['Order-Origin']} {self.headers['Dona-Caller']}\n")
        self.send_response(200)
        self.end_headers()


address = ("127.0.0.1", int(os.environ["PORT"]))
http.server.ThreadingHTTPServer(address, Handler).serve_forever()
