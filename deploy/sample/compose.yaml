# A zero-downtime deployment: three registry nodes, a service, and a caller that counts failed requests. Requires Compose 2.34.
# compose.tls.yaml is the same with TLS and authentication.
#
#   export COMPOSE_FILE=deploy/sample/compose.yaml
#   docker compose up --build --wait
#   docker compose logs --follow caller
#
# Replace version 1 in another terminal. The first command starts version 2 beside it; the second one drains and removes the
# old container. (A plain "up" would stop the old one first.)
#
#   export COMPOSE_FILE=deploy/sample/compose.yaml VERSION=2
#   docker compose up --wait --no-recreate --scale orders=2 orders
#   docker compose up --wait --scale orders=1 orders
name: rs-registry-sample

include: [../compose.yaml]

x-service: &service
  image: orders
  environment: &environment
    RS_REGISTRY_URLS: http://node1:8761,http://node2:8761,http://node3:8761
  # The nodes are stopped last, so that "docker compose down" can drain too.
  depends_on:
    node1: {condition: service_healthy}
    node2: {condition: service_healthy}
    node3: {condition: service_healthy}

services:
  orders:
    <<: *service
    # The caller uses this image too.
    build:
      context: .
      # Builds the registry image first.
      additional_contexts:
        rs-registry: service:node1
    environment:
      <<: *environment
      VERSION: ${VERSION:-1}
    # --drain-timeout, --settle, --stop-timeout, and 10 s.
    stop_grace_period: 3m
    # Healthy once it is UP in the registry.
    healthcheck:
      test: ["CMD-SHELL", "rs-registry wait ORDERS \"$$HOSTNAME:orders:8000\" --timeout 0s"]
      interval: 2s
      timeout: 5s
      retries: 30
  caller:
    <<: *service
    pull_policy: never
    entrypoint: [python, /caller.py]
    command: []
    depends_on:
      orders: {condition: service_healthy}
