"""Connects with `websockets`: sends each line of the input, and prints each message as a line."""

import os
import ssl
import sys
import threading

from websockets.sync.client import connect

url, version = sys.argv[1:]
context = ssl.create_default_context(cafile=os.environ["NODE_EXTRA_CA_CERTS"])
context.maximum_version = ssl.TLSVersion[version.replace(".", "_")]


def print_messages(socket):
    for message in socket:
        print(message, flush=True)


with connect(url, ssl=context, proxy=None) as socket:
    threading.Thread(target=print_messages, args=[socket], daemon=True).start()
    for line in sys.stdin:
        socket.send(line.rstrip("\n"))
