"""The server on Azure's backup machine answers probes with and without a PROXY header."""

import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

SERVER = Path(__file__).parents[2] / "terraform/modules/azure/probe.py"
PORT = 29187
SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
HEADERS = [b"", SIGNATURE + b"\x20\0\0\0", SIGNATURE + b"\x21\x11\0\x0c" + bytes(12)]


def status(header: bytes) -> int:
    for _ in range(600):
        try:
            with socket.create_connection(("127.0.0.1", PORT), timeout=60) as connection:
                connection.sendall(header + b"GET /fresh HTTP/1.1\r\n\r\n")
                return int(connection.makefile().readline().split()[1])
        except ConnectionRefusedError:
            time.sleep(0.1)
    sys.exit("The server did not start.")


with tempfile.TemporaryDirectory() as folder:
    Path(folder, "probe").mkdir()
    # It is quoted as in the user data.
    server = subprocess.Popen(f"exec python3 -c '{SERVER.read_text()}' {PORT} 2>/dev/null", shell=True, cwd=folder)
    try:
        assert [status(header) for header in HEADERS] == [404, 404, 404]
        Path(folder, "probe/fresh").touch()
        assert [status(header) for header in HEADERS] == [200, 200, 200]
    finally:
        server.kill()
