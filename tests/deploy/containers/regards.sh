# shellcheck shell=bash
# Scenarios for nodes that do not listen on the default port. Sourced by scenarios.sh, whose helpers they use.

# start_regards_service URL: registers and renews a 2 s lease, then polls as a dependent service does.
start_regards_service() {
    local request=(curl -fsS --max-time 30)
    local instance='{"instance": {"instanceId": "admin-1", "app": "RS-ADMIN", "hostName": "127.0.0.1",
        "ipAddr": "127.0.0.1", "status": "UP", "dataCenterInfo": {"name": "MyOwn"},
        "leaseInfo": {"renewalIntervalInSecs": 1, "durationInSecs": 2}}}'
    "${request[@]}" "$1/eureka/apps/RS-ADMIN" -H 'Content-Type: application/json' --data "$instance" &&
        "${request[@]}" -X PUT "$1/eureka/apps/RS-ADMIN/admin-1" &&
        [[ $("${request[@]}" "$1/eureka/apps") == *"<name>RS-ADMIN</name>"*"<status>UP</status>"* ]] &&
        follow regards.md "Replace Eureka in REGARDS" 1 | grep admin-1
}

check_regards_stack() {
    local container address
    docker compose up --detach
    container=$(docker compose ps --all --quiet rs-registry)
    eventually is_healthy "$container"
    address=$(docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$container")
    eventually start_regards_service "http://$address:9032"
    docker run --rm --network regards_default rs-registry health --urls http://rs-registry:9032
    docker compose down
}

regards() {
    build_image
    block regards.md "Replace Eureka in REGARDS" 1 yaml >compose.yaml
    check_regards_stack

    install -d -o 3050 -g 1050 data
    echo 'services: {rs-registry: {user: "3050:1050", volumes: ["./data:/data"]}}' >compose.override.yaml
    check_regards_stack
    [ "$(stat -c %u data/node/MARKER)" = 3050 ] || fail "the node did not run as user 3050"
}

health_check_settings() {
    build_image
    docker run --detach --name flags --network none rs-registry serve --http-addr '[::]:9032' --insecure

    "$CONTAINERS_DIR/bin/rs-registry" init 127.0.0.1
    cat >127.0.0.1/node.toml <<END
http_addr = "127.0.0.2:9443"
http_base_path = "/registry"
tls_cert_file = "/config/node.pem"
tls_key_file = "/config/node.key"
END
    chown -R 65532:65532 127.0.0.1
    docker run --detach --name file --network none --volume "$PWD/127.0.0.1:/config:ro" \
        rs-registry serve --config /config/node.toml
    eventually is_healthy flags
    eventually is_healthy file
}
