"""The first hop. It passes on X-Request-Id."""

import http.server
import os
import urllib.error
import urllib.request


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        order = self.rfile.read(int(self.headers["Content-Length"]))
        request = urllib.request.Request(os.environ["PAY_URL"], order)
        request.add_header("X-Request-Id", self.headers["X-Request-Id"])
        try:
            response = urllib.request.urlopen(request)
        except urllib.error.HTTPError as error:
            response = error
        body = b"front " + response.read()
        self.send_response(response.status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
