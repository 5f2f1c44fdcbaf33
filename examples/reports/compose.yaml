# Three servers on one host. Run `./secrets.sh`, and then `docker compose up --build --wait`.
# Once they are ready, add REPORTS_OPTIONS=--join to the file .env; see README.md.
# Clients on the host use https://127.0.0.1:7103, :7203 and :7303.
x-server: &server
  build: .
  environment:
    CREDENTIALS_DIRECTORY: /run/secrets
  secrets: [key, server.crt, server.key, client.crt]
  healthcheck:
    test: curl --fail-with-body --silent --show-error "$$(hostname):7102/ready"
    interval: 5s
    timeout: 4s
    start_period: 15m # a large store takes minutes to load
  stop_grace_period: 60s # the job's `grace`, and then the handover and a snapshot
  restart: unless-stopped
  mem_limit: 4g # fits the quota in server.py
  ulimits: {nofile: 65536}

services:
  a:
    <<: *server
    hostname: a
    command: a a:7100 a:7100 b:7100 c:7100 ${REPORTS_OPTIONS:-}
    ports: ["127.0.0.1:7103:7103"]
    volumes: ["data-a:/data"]
  b:
    <<: *server
    hostname: b
    command: b b:7100 a:7100 b:7100 c:7100 ${REPORTS_OPTIONS:-}
    ports: ["127.0.0.1:7203:7103"]
    volumes: ["data-b:/data"]
  c:
    <<: *server
    hostname: c
    command: c c:7100 a:7100 b:7100 c:7100 ${REPORTS_OPTIONS:-}
    ports: ["127.0.0.1:7303:7103"]
    volumes: ["data-c:/data"]

secrets:
  key: {file: secrets/key}
  server.crt: {file: secrets/server.crt}
  server.key: {file: secrets/server.key}
  client.crt: {file: secrets/client.crt}

volumes:
  data-a:
  data-b:
  data-c:
