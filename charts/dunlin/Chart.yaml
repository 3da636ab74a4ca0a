apiVersion: v2
name: dunlin
description: A clustered pub/sub server for the Pusher protocol and server-sent events
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.30.0-0"
keywords: [pubsub, websocket, pusher, sse, realtime]
