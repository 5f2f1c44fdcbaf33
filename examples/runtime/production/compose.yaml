# Three servers on one host. Start them from this folder:
#   export SHOAL_KEY=$(openssl rand -base64 32)    # keep it: clients and restarts need the same key
#   docker compose up --detach --wait
# Programs on the host connect to shoal://localhost:7946,localhost:7947,localhost:7948, and other
# services of this project to shoal://n1,n2,n3.
x-server: &server
  build:
    context: ../../..
    dockerfile: examples/runtime/production/Dockerfile
  environment:
    SHOAL_KEY: ${SHOAL_KEY:?set SHOAL_KEY to the encryption key}
  command: ["--directory", "/data", "--quota", "64MiB", "--expect", "3", "--join", "n1", "--join", "n2", "--join", "n3"]
  mem_limit: 4g # fits the quota; see Sizing in docs/runtime/deploy.md
  restart: unless-stopped

services:
  n1:
    <<: *server
    hostname: n1
    ports: ["127.0.0.1:7946:7946"]
    volumes: ["n1:/data"]
  n2:
    <<: *server
    hostname: n2
    ports: ["127.0.0.1:7947:7946"]
    volumes: ["n2:/data"]
  n3:
    <<: *server
    hostname: n3
    ports: ["127.0.0.1:7948:7946"]
    volumes: ["n3:/data"]

volumes:
  n1:
  n2:
  n3:
