"""Accepts every request on a port of loopback, in place of the services that the pages about alerts name."""

import os
from http.server import BaseHTTPRequestHandler, HTTPServer


class Accept(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response_only(204)
        self.end_headers()

    do_GET = do_POST


if __name__ == "__main__":
    server = HTTPServer(("127.0.0.1", 8099), Accept)
    # The command returns once the port is open.
    if not os.fork():
        server.serve_forever()
