# A cluster on one machine: NATS, three nodes, two gateways and a load balancer. In this folder:
#   printf 'APP_SECRET=%s\nDUNLIN_ADMIN_TOKEN=%s\n' "$(openssl rand -hex 24)" "$(openssl rand -hex 24)" > .env
#   docker compose up --wait
#   docker compose exec n1 dunlin status --admin 9611
# Clients connect to 127.0.0.1:6001. The dashboard is at http://127.0.0.1:9611, and takes DUNLIN_ADMIN_TOKEN.
# NATS has no password here, so its port is not published.
name: dunlin

x-dunlin: &dunlin
  image: ${DUNLIN_IMAGE:-dunlin:0.4.0}
  # The service `certs` gets the image for all.
  pull_policy: never
  read_only: true
  restart: unless-stopped
  stop_grace_period: 60s

x-node: &node
  <<: *dunlin
  depends_on:
    nats: { condition: service_started }
    certs: { condition: service_completed_successfully }
  environment:
    DUNLIN_CONFIG: /config/dunlin.toml
    DUNLIN_BUS: nats://nats:4222
    DUNLIN_QUIC: 0.0.0.0:7601
    DUNLIN_JOIN: n1:7601,n2:7601,n3:7601
    DUNLIN_BOOTSTRAP_EXPECT: "3"
    DUNLIN_CERTS: /certs
    DUNLIN_DATA: /data
    # Without a token, the admin address stays inside the container.
    DUNLIN_ADMIN: ${DUNLIN_ADMIN_TOKEN:+0.0.0.0:9611}
    DUNLIN_ADMIN_TOKEN: ${DUNLIN_ADMIN_TOKEN:-}
  healthcheck:
    test: [CMD, dunlin, status, --ready, --admin, "9611"]
    interval: 5s
    start_period: 60s

x-gateway: &gateway
  <<: *dunlin
  depends_on: [n1, n2, n3]
  environment:
    DUNLIN_CONFIG: /config/dunlin.toml
    DUNLIN_BUS: nats://nats:4222
    # DUNLIN_APPS=ID:KEY:SECRET replaces the apps of the file, so APP_SECRET may then be left out.
    DUNLIN_APPS: ${DUNLIN_APPS:-}
    APP_SECRET: ${APP_SECRET:-${DUNLIN_APPS:-}}
  # The folder, because a container does not see a single file that an editor has replaced.
  volumes: ["./docker:/config:ro"]
  healthcheck:
    test: [CMD, dunlin, status, --ready]
    interval: 5s
    start_period: 60s

services:
  nats:
    image: nats:2.15.1
    restart: unless-stopped
  certs:
    <<: *dunlin
    # In a clone, a missing image is built. Elsewhere, load it first.
    build: ..
    pull_policy: missing
    restart: "no"
    command: certs cluster /certs n1 n2 n3
    volumes: ["certs:/certs"]
  n1:
    <<: *node
    command: node --name n1 --quic-advertise n1:7601
    volumes: ["./docker:/config:ro", "certs:/certs:ro", "n1:/data"]
  n2:
    <<: *node
    command: node --name n2 --quic-advertise n2:7601
    volumes: ["./docker:/config:ro", "certs:/certs:ro", "n2:/data"]
  n3:
    <<: *node
    command: node --name n3 --quic-advertise n3:7601
    volumes: ["./docker:/config:ro", "certs:/certs:ro", "n3:/data"]
  g1:
    <<: *gateway
    command: gateway --name g1
  g2:
    <<: *gateway
    command: gateway --name g2
    # One gateway without the load balancer, to compare.
    ports: ["127.0.0.1:6002:6001"]
  balancer:
    image: haproxy:3.2-alpine
    command: haproxy -f /haproxy.cfg
    configs: [{ source: balancer, target: /haproxy.cfg }]
    ports: ["127.0.0.1:6001:6001", "127.0.0.1:9611:9611"]
    depends_on:
      g1: { condition: service_healthy }
      g2: { condition: service_healthy }
    restart: unless-stopped

configs:
  balancer:
    content: |
      # A container can have another address after a restart.
      resolvers docker
          parse-resolv-conf
      defaults
          mode http
          timeout connect 2s
          timeout client 60s
          timeout server 60s
          timeout tunnel 60s
          option redispatch 1
          default-server check inter 1s fall 2 resolvers docker init-addr libc,none
      listen clients
          bind 0.0.0.0:6001
          balance leastconn
          option forwardfor
          option httpchk GET /ready
          server g1 g1:6001
          server g2 g2:6001
      listen dashboard
          bind 0.0.0.0:9611
          balance first
          option httpchk GET /livez
          server n1 n1:9611
          server n2 n2:9611
          server n3 n3:9611

volumes: { certs: {}, n1: {}, n2: {}, n3: {} }
