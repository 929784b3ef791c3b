"""Takes a lock without an expiry, which is the library's default. Arguments: the port, and the file to write then."""

import signal
import sys
from pathlib import Path

import redis
import redis_lock


def main(port: str, proof: str) -> None:
    client = redis.Redis("127.0.0.1", int(port), socket_timeout=None)
    with redis_lock.Lock(client, "invoices-3f9a"):
        Path(proof).write_text("working\n")
        signal.pause()


main(sys.argv[1], sys.argv[2])
