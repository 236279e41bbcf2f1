"""probe.py PORT: serves the folder "probe" to requests with or without a PROXY header. A shell gets this text in single quotes."""

import sys
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer


class Handler(SimpleHTTPRequestHandler):
    timeout = 10

    def handle(self) -> None:
        # Version 2 begins with a carriage return. Its first 16 bytes end with the length of the rest.
        if self.rfile.peek(1).startswith(b"\r"):
            start = self.rfile.read(16)
            self.rfile.read(int.from_bytes(start[14:], "big"))
        super().handle()


ThreadingHTTPServer(("", int(sys.argv[1])), partial(Handler, directory="probe")).serve_forever()
