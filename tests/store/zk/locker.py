"""Takes kazoo's locks as clients.rs describes."""

import sys
from contextlib import suppress

from kazoo.client import KazooClient
from kazoo.exceptions import LockTimeout

client = KazooClient(sys.argv[1])
client.start()
recipes = {"mutex": client.Lock, "read": client.ReadLock, "write": client.WriteLock}
for line in sys.stdin:
    kind, path = line.split()
    lock = recipes[kind](path)
    # A reader of kazoo 2.8 also waits for writers that came after it, which wait for the reader.
    while not lock.is_acquired:
        with suppress(LockTimeout):
            lock.acquire(timeout=1 if kind == "read" else None)
    print("held", flush=True)
    sys.stdin.readline()
    lock.release()
