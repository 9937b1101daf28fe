# Three nodes on one machine, for evaluation: docker compose -f deploy/compose.yaml up --build --wait
# Reachable from the Compose network and localhost, without TLS or authentication. compose.tls.yaml adds both.
name: rs-registry

x-settings: &settings
  RS_REGISTRY_DATA_DIR: /data/node
  RS_REGISTRY_HTTP_ADDR: "[::]:8761"
  RS_REGISTRY_PEER_LISTEN_ADDR: 0.0.0.0:9761
  RS_REGISTRY_INITIAL_CLUSTER: 1=node1:9761,2=node2:9761,3=node3:9761
  RS_REGISTRY_INSECURE: "true"

x-node: &node
  image: rs-registry
  user: "65532:65532"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Also restarts after a reboot.
  restart: unless-stopped
  # max_connections, plus headroom for files and peers.
  ulimits:
    nofile: 16384
  # Must exceed stop_timeout_ms.
  stop_grace_period: 20s
  healthcheck:
    test: ["CMD", "/rs-registry", "health"]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 60s

services:
  node1:
    <<: *node
    # Only one service builds the image: concurrent builds of one tag can fail with "already exists".
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    environment:
      <<: *settings
      RS_REGISTRY_NODE_ID: "1"
      RS_REGISTRY_PEER_ADDR: node1:9761
    volumes: ["data1:/data"]
    ports: ["127.0.0.1:8761:8761"]
  node2:
    <<: *node
    pull_policy: never
    environment:
      <<: *settings
      RS_REGISTRY_NODE_ID: "2"
      RS_REGISTRY_PEER_ADDR: node2:9761
    volumes: ["data2:/data"]
    ports: ["127.0.0.1:8762:8761"]
  node3:
    <<: *node
    pull_policy: never
    environment:
      <<: *settings
      RS_REGISTRY_NODE_ID: "3"
      RS_REGISTRY_PEER_ADDR: node3:9761
    volumes: ["data3:/data"]
    ports: ["127.0.0.1:8763:8761"]

volumes:
  data1:
  data2:
  data3:
