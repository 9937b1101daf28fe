# Adds TLS and authentication to compose.yaml. First run deploy/certificates.sh deploy/secrets node1 node2 node3
# docker compose -f deploy/compose.yaml -f deploy/compose.tls.yaml up --build --wait
x-settings: &settings
  RS_REGISTRY_INSECURE: "false"
  RS_REGISTRY_TLS_CERT_FILE: /secrets/node.pem
  RS_REGISTRY_TLS_KEY_FILE: /secrets/node.key
  RS_REGISTRY_PEER_TLS_CERT_FILE: /secrets/node.pem
  RS_REGISTRY_PEER_TLS_KEY_FILE: /secrets/node.key
  RS_REGISTRY_PEER_TLS_CA_FILE: /secrets/ca.pem
  RS_REGISTRY_AUTH_FILE: /secrets/auth.toml
  # The URL and CA for commands in the container, including the health check.
  RS_REGISTRY_URLS: https://localhost:8761
  RS_REGISTRY_CA_FILE: /secrets/ca.pem

services:
  node1:
    environment: *settings
    volumes: ["./secrets/node1:/secrets:ro"]
  node2:
    environment: *settings
    volumes: ["./secrets/node2:/secrets:ro"]
  node3:
    environment: *settings
    volumes: ["./secrets/node3:/secrets:ro"]
