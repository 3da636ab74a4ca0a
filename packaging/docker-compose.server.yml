# One server beside your app. In this folder:
#   printf 'APP_SECRET=%s\nDUNLIN_ADMIN_TOKEN=%s\n' "$(openssl rand -hex 24)" "$(openssl rand -hex 24)" > .env
#   docker compose -f docker-compose.server.yml up --wait
# Clients connect to 127.0.0.1:6001. The dashboard is at http://127.0.0.1:9601, and takes DUNLIN_ADMIN_TOKEN.
name: dunlin-server

services:
  dunlin:
    image: ${DUNLIN_IMAGE:-dunlin:0.4.0}
    # In a clone, a missing image is built. Elsewhere, load it first.
    build: ..
    pull_policy: missing
    command: server
    environment:
      DUNLIN_CONFIG: /config/dunlin.toml
      DUNLIN_DATA: /data
      DUNLIN_ADMIN: 0.0.0.0:9601
      DUNLIN_ADMIN_TOKEN: ${DUNLIN_ADMIN_TOKEN:?set it in .env, as the top of this file shows}
      APP_SECRET: ${APP_SECRET:?set it in .env, as the top of this file shows}
    ports: ["127.0.0.1:6001:6001", "127.0.0.1:9601:9601"]
    # The folder, because a container does not see a single file that an editor has replaced.
    volumes: ["./docker:/config:ro", "data:/data"]
    healthcheck:
      test: [CMD, dunlin, status, --ready]
      interval: 5s
      start_period: 60s
    read_only: true
    restart: unless-stopped
    stop_grace_period: 60s

  # Replace this by your backend. It publishes the time to the channel `clock` each second.
  app:
    image: node:22-alpine
    init: true
    command:
      - node
      - --eval
      - |
        const { DUNLIN_URL, APP_SECRET } = process.env;
        const publish = () => fetch(DUNLIN_URL + "/apps/1/api/publish", {
          method: "POST",
          headers: { "X-API-Key": APP_SECRET },
          body: JSON.stringify({ channel: "clock", data: { time: new Date() } }),
        });
        setInterval(() => publish().catch((error) => console.error(error.message)), 1000);
    environment:
      DUNLIN_URL: http://dunlin:6001
      APP_SECRET: ${APP_SECRET}
    depends_on:
      dunlin: { condition: service_healthy }
    restart: unless-stopped

volumes: { data: {} }
