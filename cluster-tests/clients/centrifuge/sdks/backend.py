"""Calls each method of the server API with `cent`. The user must be the only subscriber of the channel."""

import sys

import cent

url, key, channel, user = sys.argv[1:]
api = cent.Client(url, key)

first = api.publish(cent.PublishRequest(channel=channel, data={"n": 1}))
[sent, unknown] = api.broadcast(cent.BroadcastRequest(channels=[channel, "nowhere:1"], data={"n": 2})).responses
assert (sent.result.offset, unknown.error.code) == (first.offset + 1, 102)
requests = [cent.PublishRequest(channel=channel, data={"n": 3}), cent.PresenceStatsRequest(channel=channel)]
assert api.batch(cent.BatchRequest(requests=requests)).replies[1].num_users == 1

since = cent.StreamPosition(offset=first.offset, epoch=first.epoch)
history = api.history(cent.HistoryRequest(channel=channel, limit=-1, since=since))
assert [publication.data for publication in history.publications] == [{"n": 2}, {"n": 3}]
api.history_remove(cent.HistoryRemoveRequest(channel=channel))
assert api.history(cent.HistoryRequest(channel=channel, limit=-1)).publications == []

assert [member.user for member in api.presence(cent.PresenceRequest(channel=channel)).presence.values()] == [user]
assert api.channels(cent.ChannelsRequest(pattern=channel)).channels[channel].num_clients == 1
assert api.info(cent.InfoRequest()).nodes[0].name

api.subscribe(cent.SubscribeRequest(user="absent", channel=channel))
api.unsubscribe(cent.UnsubscribeRequest(user="absent", channel=channel))
api.refresh(cent.RefreshRequest(user="absent", expired=True))
api.disconnect(cent.DisconnectRequest(user="absent", disconnect=cent.Disconnect(code=4501, reason="done")))
