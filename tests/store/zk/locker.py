"""Takes kazoo's locks as clients.rs describes."""

import sys

from kazoo.client import KazooClient

client = KazooClient(sys.argv[1])
client.start()
recipes = {"mutex": client.Lock, "read": client.ReadLock, "write": client.WriteLock}
for line in sys.stdin:
    kind, path = line.split()
    with recipes[kind](path):
        print("held", flush=True)
        sys.stdin.readline()
