# A first cluster on one machine: NATS, three nodes and two gateways.
#   DUNLIN_APPS=1:my-key:my-secret docker compose up
#   docker compose exec n1 dunlin status --admin 9611
# NATS has no password here, so its port is not published.
name: dunlin

x-dunlin: &dunlin
  image: ${DUNLIN_IMAGE:-dunlin:0.2.0}
  read_only: true
  restart: unless-stopped
  stop_grace_period: 60s

x-node: &node
  <<: *dunlin
  depends_on:
    nats: { condition: service_started }
    certs: { condition: service_completed_successfully }
  environment:
    DUNLIN_BUS: nats://nats:4222
    DUNLIN_QUIC: 0.0.0.0:7601
    DUNLIN_JOIN: n1:7601,n2:7601,n3:7601
    DUNLIN_BOOTSTRAP_EXPECT: "3"
    DUNLIN_CERTS: /certs
    DUNLIN_DATA: /data
    # Compose stops all nodes at once.
    DUNLIN_DURABLE: "true"

x-gateway: &gateway
  <<: *dunlin
  depends_on: [n1, n2, n3]
  environment:
    DUNLIN_BUS: nats://nats:4222
    DUNLIN_APPS: ${DUNLIN_APPS:?set DUNLIN_APPS to ID:KEY:SECRET}

services:
  nats:
    image: nats:2.15.1
    restart: unless-stopped
  certs:
    <<: *dunlin
    restart: "no"
    command: certs cluster /certs n1 n2 n3
    volumes: ["certs:/certs"]
  n1:
    <<: *node
    command: node --name n1 --quic-advertise n1:7601
    volumes: ["certs:/certs:ro", "n1:/data"]
  n2:
    <<: *node
    command: node --name n2 --quic-advertise n2:7601
    volumes: ["certs:/certs:ro", "n2:/data"]
  n3:
    <<: *node
    command: node --name n3 --quic-advertise n3:7601
    volumes: ["certs:/certs:ro", "n3:/data"]
  g1:
    <<: *gateway
    command: gateway --name g1
    ports: ["127.0.0.1:6001:6001"]
  g2:
    <<: *gateway
    command: gateway --name g2
    ports: ["127.0.0.1:6002:6001"]

volumes: { certs: {}, n1: {}, n2: {}, n3: {} }
