"""Runs a command behind a link with a round trip of MILLISECONDS, as a ProxyCommand of ssh.

usage: delay.py MILLISECONDS COMMAND...
"""

import os
import queue
import subprocess
import sys
import threading
import time


def forward(source: int, sink: int, delay: float) -> None:
    chunks: queue.Queue[tuple[float, bytes]] = queue.Queue()

    def read() -> None:
        while chunk := os.read(source, 1 << 16):
            chunks.put((time.monotonic() + delay, chunk))
        chunks.put((0, b""))

    threading.Thread(target=read, daemon=True).start()
    with open(sink, "wb") as out:
        for due, chunk in iter(chunks.get, (0, b"")):
            time.sleep(max(0, due - time.monotonic()))
            out.write(chunk)
            out.flush()


def main() -> None:
    round_trip = float(sys.argv[1]) / 1000
    # The TCP handshake.
    time.sleep(round_trip)
    (stdin, to_server), (from_server, stdout) = os.pipe(), os.pipe()
    with subprocess.Popen(sys.argv[2:], stdin=stdin, stdout=stdout):
        os.close(stdout)
        threading.Thread(target=forward, args=(0, to_server, round_trip / 2), daemon=True).start()
        forward(from_server, 1, round_trip / 2)


main()
