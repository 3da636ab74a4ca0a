"""A subscriber with the SDK for Python. subscribers.mjs describes its arguments and its output."""

import asyncio
import json
import sys
from urllib.request import urlopen

from centrifuge import Client, SubscriptionEventHandler

url, token_url, channel, encoding = sys.argv[1:]
is_protobuf = encoding == "protobuf"


def report(event, value):
    print(event, json.dumps(value), flush=True)


class Events(SubscriptionEventHandler):
    async def on_subscribed(self, ctx):
        report("subscribed", ctx.recovered)

    async def on_publication(self, ctx):
        report("publication", json.loads(ctx.pub.data) if is_protobuf else ctx.pub.data)

    async def on_join(self, ctx):
        report("join", ctx.info.user)

    async def on_leave(self, ctx):
        report("leave", ctx.info.user)


async def get_token():
    return await asyncio.to_thread(lambda: urlopen(token_url).read().decode())


async def main():
    client = Client(url, get_token=get_token, use_protobuf=is_protobuf, max_reconnect_delay=1, proxy=None)
    subscription = client.new_subscription(channel, Events(), join_leave=True, max_resubscribe_delay=1)
    await subscription.subscribe()
    await client.connect()
    while line := await asyncio.to_thread(sys.stdin.readline):
        await subscription.publish(line.strip().encode() if is_protobuf else json.loads(line))
        history = await subscription.history(limit=100)
        presence = await subscription.presence()
        report("counts", [len(history.publications), len(presence.clients)])


asyncio.run(main())
