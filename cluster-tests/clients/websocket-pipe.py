"""Connects with `websockets`: sends each line of the input, and prints each message as a line.

The library's client with threads sometimes hangs in its handshake over TLS 1.3, also with other servers.
"""

import asyncio
import os
import ssl
import sys

from websockets.asyncio.client import connect

url, version = sys.argv[1:]
context = ssl.create_default_context(cafile=os.environ["NODE_EXTRA_CA_CERTS"])
context.maximum_version = ssl.TLSVersion[version.replace(".", "_")]


async def print_messages(socket):
    async for message in socket:
        print(message, flush=True)


async def main():
    async with connect(url, ssl=context, proxy=None) as socket:
        printing = asyncio.create_task(print_messages(socket))
        while line := await asyncio.to_thread(sys.stdin.readline):
            await socket.send(line.rstrip("\n"))
        printing.cancel()


asyncio.run(main())
