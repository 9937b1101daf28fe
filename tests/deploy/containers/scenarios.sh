#!/usr/bin/env bash
# Runs the manual's Docker and Compose commands as printed, each scenario in a fresh copy of deploy/. That copy's
# Dockerfile only derives from the image under test, so that a command that builds the image takes a second.
#
# Usage: tests/deploy/containers/scenarios.sh [SCENARIO...]
# shellcheck disable=SC2317,SC2329 # Scenarios are called by name, and the manual's commands call sudo.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../../..")
# shellcheck source=tests/harness/manual.sh
. "$root/tests/harness/manual.sh"
all_scenarios=(single_node host_directory eureka_service eureka_service_with_a_path three_tls_nodes volume_of_another_user
    node_directory_of_another_user killed_container killed_spring_service)
bin=$CONTAINERS_DIR/bin

fail() {
    echo "failed: $*" >&2
    exit 1
}

sudo() {
    "$@"
}

follow() {
    eval "$(block "$@")"
}

eventually() {
    local deadline=$((SECONDS + 120))
    until "$@" >last-attempt.log 2>&1; do
        [ $SECONDS -lt $deadline ] || fail "timed out waiting for: $*: $(cat last-attempt.log)"
        sleep 0.2
    done
}

# The image's own health check, or the one in the Compose file.
is_healthy() {
    [ "$(docker inspect --format '{{.State.Health.Status}}' "$1")" = healthy ]
}

# register ID URL [CURL_OPTION...]
register() {
    curl -fsS --max-time 30 "${@:3}" "$2/eureka/apps/ORDERS" -H 'Content-Type: application/json' --data @- <<END
{"instance": {"instanceId": "$1", "app": "ORDERS", "hostName": "$1", "ipAddr": "127.0.0.1", "status": "UP",
  "dataCenterInfo": {"name": "MyOwn"}, "leaseInfo": {"durationInSecs": 3600}}}
END
}

# is_registered ID URL [CURL_OPTION...]
is_registered() {
    curl -fsS --max-time 30 "${@:3}" "$2/eureka/apps/ORDERS/$1" >/dev/null
}

build_image() {
    local command
    command=$(grep -om1 'docker build -f [^`]*' "$root/docs/install/docker.md")
    eval "$command"
}

single_node() {
    local container
    build_image
    container=$(follow single-node.md "Run a single node" 2)
    eventually is_healthy "$container"
    eventually register orders-1 http://127.0.0.1:8761
    docker stop "$container"
    [ "$(docker wait "$container")" = 0 ] || fail "the node did not shut down gracefully"
    docker rm --volumes "$container"

    follow single-node.md "Run a single node" 2
    eventually is_registered orders-1 http://127.0.0.1:8761
}

host_directory() {
    build_image
    follow single-node.md "Run a single node" 3
    eventually register orders-1 http://127.0.0.1:8761
    [ -e data/node/MARKER ] || fail "the data is not in the host's directory"
}

eureka_service() {
    build_image
    block docker.md "Replace a Eureka service" 1 yaml >compose.yaml
    docker compose up --wait
    eventually register orders-1 http://127.0.0.1:8761
    # Other services keep using the name that Eureka had.
    docker compose run --rm --no-deps eureka get ORDERS orders-1 --urls http://eureka:8761
    docker compose down

    docker compose up --detach
    eventually is_registered orders-1 http://127.0.0.1:8761
}

eureka_service_with_a_path() {
    build_image
    block docker.md "Replace a Eureka service" 2 yaml >compose.yaml
    docker compose up --wait
    eventually register orders-1 http://127.0.0.1:8010/registry
    docker compose run --rm --no-deps discovery get ORDERS orders-1 --urls http://eureka-server:8010/registry
}

address_of() {
    docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "rs-registry-$1-1"
}

# restart_at_new_addresses NODE...: other containers take the addresses while the nodes are stopped.
restart_at_new_addresses() {
    local node
    local -A old_address
    for node in "$@"; do
        old_address[$node]=$(address_of "$node")
    done
    docker compose -p rs-registry stop "$@"
    for node in "$@"; do
        docker run --detach --network rs-registry_default rs-registry dev --nodes 1
    done
    docker compose -p rs-registry start "$@"
    for node in "$@"; do
        [ "$(address_of "$node")" != "${old_address[$node]}" ] || fail "$node kept its address"
    done
}

# printed_commands FILE INTRODUCTION: the indented paragraph that follows a line of the output of `init`.
printed_commands() {
    awk -v RS= -v introduction="$2" 'is_next { print; found = 1; exit } index($0, introduction) == 1 { is_next = 1 }
        END { if (!found) print "echo missing paragraph >&2; false" }' "$1"
}

three_tls_nodes() {
    # The script must work without a binary on the host.
    ! command -v rs-registry || fail "remove rs-registry from the PATH"
    follow docker.md "Three nodes on one machine" 1 | tee printed.txt
    ! grep 'rs-registry install' printed.txt || fail "certificates.sh printed the steps for systemd"
    eval "$(printed_commands printed.txt "Start the nodes")"
    PATH=$bin:$PATH
    eval "$(printed_commands printed.txt "If rs-registry is installed")"

    local as_apps=(--cacert deploy/secrets/ca.pem --user "apps:$(cat deploy/secrets/apps.password)") port
    ! register anonymous https://localhost:8761 --cacert deploy/secrets/ca.pem || fail "a write needs no password"
    eventually register orders-1 https://localhost:8762 "${as_apps[@]}"
    restart_at_new_addresses node3
    rs-registry cluster wait-healthy --timeout 120
    restart_at_new_addresses node1 node2 node3
    rs-registry cluster wait-healthy --timeout 120
    for port in 8761 8762 8763; do
        is_registered orders-1 https://localhost:$port "${as_apps[@]}"
        eventually register "orders-$port" https://localhost:$port "${as_apps[@]}"
    done

    printf 'FROM scratch\nCOPY . /\n' | docker build --quiet --file - --output context .
    [ -e context/deploy/compose.yaml ] || fail "the build context was not exported"
    ! grep -rlF -e "$(cat deploy/secrets/admin.password)" -e "$(sed -n 2p deploy/secrets/ca.key)" context ||
        fail "the build context has secrets"
}

# suggested_fix USER CONTAINER_PATH HOST_PATH COMMAND...: expects the command to fail, and prints the `chown` from its
# error, with the host's path.
suggested_fix() {
    local error
    ! error=$("${@:4}" 2>&1) || fail "expected a permission error from: ${*:4}"
    echo "$error" >&2
    [[ $error == *"Permission denied"*"runs as user $1;"* ]] || fail "the error does not name user $1"
    # shellcheck disable=SC2016 # The error quotes the command with backticks.
    grep -o '`[^`]*chown[^`]*`' <<<"$error" | tr -d '`' | sed "s| $2| $3|g"
}

volume_of_another_user() {
    local container user fix
    build_image
    local node=(-p 127.0.0.1:8761:8761 -v "$PWD/data:/data" -e RS_REGISTRY_INSECURE=true rs-registry)
    # The first user finds a directory that Docker has created for root, and the second one the data of the first.
    for user in 65532 1000; do
        fix=$(suggested_fix $user /data "$PWD/data" timeout 60 docker run --rm --user $user:$user "${node[@]}")
        eval "$fix"
        container=$(docker run --detach --user $user:$user "${node[@]}")
        eventually register "orders-$user" http://127.0.0.1:8761
        is_registered orders-65532 http://127.0.0.1:8761
        docker stop "$container"
    done

    # As after a command that ran as root.
    local part
    for part in log snapshot state; do
        chown -R 0:0 data/node/$part
        chmod 700 data/node/$part
        fix=$(suggested_fix 1000 /data "$PWD/data" timeout 60 docker run --rm --user 1000:1000 "${node[@]}")
        eval "$fix"
    done
    docker run --detach --user 1000:1000 "${node[@]}"
    eventually is_registered orders-1000 http://127.0.0.1:8761
}

# One of the three machines, in a cluster of its own.
node_directory_of_another_user() {
    local fix
    build_image
    "$bin/rs-registry" init 127.0.0.1
    mv 127.0.0.1 rs-registry
    fix=$(suggested_fix 65532 /etc/rs-registry "$PWD/rs-registry" timeout 60 docker run --rm \
        --volume "$PWD/rs-registry:/etc/rs-registry:ro" rs-registry serve --config /etc/rs-registry/node.toml)
    [ "$fix" = "chown -R 65532:65532 $PWD/rs-registry" ] || fail "the error and the manual disagree: $fix"
    follow docker.md "Three machines" 2
    eventually is_healthy rs-registry
    eventually register orders-1 https://127.0.0.1:8761 --cacert operator/ca.pem --user "apps:$(cat operator/apps.password)"
}

# has_baselines COUNT URL
has_baselines() {
    curl -fsS --max-time 30 "$2/metrics" | grep -x "rs_registry_probe_instances_with_baseline $1"
}

# lease_timestamp NAME ID URL
lease_timestamp() {
    curl -fsS --max-time 30 -H 'Accept: application/json' "$3/eureka/apps/ORDERS/$2" | grep -oP "\"$1Timestamp\":\K\d+"
}

# has_renewed_since TIMESTAMP ID URL
has_renewed_since() {
    [ "$(lease_timestamp lastRenewal "$2" "$3")" -gt "$1" ]
}

# is_marked ID URL
is_marked() {
    curl -fsS --max-time 30 "$2/eureka/apps/ORDERS/$1" | grep -F '<status>UNKNOWN</status>' >/dev/null
}

# A killed container's address vanishes, so nothing refuses a probe.
killed_container() {
    local max_mark_secs=15 url id killed_at elapsed
    local start=(docker run --detach --no-healthcheck --network probed --env RS_REGISTRY_INSECURE=true)
    local -A registered_at
    build_image
    docker network create --internal --label rs-registry-test probed
    "${start[@]}" --name rs-registry-node1-1 rs-registry serve
    url=http://$(address_of node1):8761
    eventually curl -fsS --max-time 30 "$url/readyz"
    # The image has no other server to stand in for a service.
    for id in orders-{1,2,3}; do
        "${start[@]}" --name "$id" rs-registry run --urls "$url" --app ORDERS --id "$id" --port 8761 -- /rs-registry serve
    done
    eventually has_baselines 3 "$url"
    for id in orders-{2,3}; do
        registered_at[$id]=$(lease_timestamp registration "$id" "$url")
    done
    # A node watches a connection that has carried two heartbeats. The next one is then a whole interval away.
    for _ in 1 2; do
        eventually has_renewed_since "$(lease_timestamp lastRenewal orders-1 "$url")" orders-1 "$url"
    done

    docker kill orders-1
    killed_at=$SECONDS
    eventually is_marked orders-1 "$url"
    elapsed=$((SECONDS - killed_at))
    echo "orders-1 was marked after $elapsed s"
    [ $elapsed -le $max_mark_secs ] || fail "the mark took more than $max_mark_secs s"
    for id in orders-{2,3}; do
        [ "$(lease_timestamp registration "$id" "$url")" = "${registered_at[$id]}" ] || fail "$id was removed too"
    done
}

# The Compose recipe with three Spring instances, which borrow this machine's JVM.
killed_spring_service() {
    local max_mark_secs=15 url=http://127.0.0.1:8761 network=killed_spring_service_default java id killed_at elapsed
    local application=$root/target/clients/spring/boot-4/application
    [ -e "$application/client.jar" ] || fail "run tests/system/clients/build.sh spring first"
    java=$(realpath "$(command -v java)")
    build_image
    block docker.md "Replace a Eureka service" 1 yaml >compose.yaml
    docker compose create
    docker compose up --wait
    for id in orders-{1,2,3}; do
        # shellcheck disable=SC2016 # The container's shell expands these.
        docker run --detach --interactive --no-healthcheck --network $network --name "$id" --tmpfs /tmp --entrypoint /usr/bin/sh \
            --volume /usr:/usr:ro --volume /lib:/lib:ro --volume /lib64:/lib64:ro --volume /etc:/etc:ro \
            --volume "$application:/application:ro" rs-registry -c \
            'IP_ADDRESS=$(/usr/bin/hostname -I) && IP_ADDRESS=${IP_ADDRESS%% *} exec "$0" "$@"' "$java" -Xmx128m \
            -XX:TieredStopAtLevel=1 -Dtest.transport=RestClient -Dtest.default-intervals=true -Dserver.port=8080 \
            -jar /application/client.jar orders "$id" orders "http://$(eureka_address):8761/eureka/" '{}'
    done
    eventually has_baselines 3 $url
    for _ in 1 2; do
        eventually has_renewed_since "$(lease_timestamp lastRenewal orders-1 $url)" orders-1 $url
    done

    docker kill orders-1
    killed_at=$SECONDS
    eventually is_marked orders-1 $url
    elapsed=$((SECONDS - killed_at))
    echo "orders-1 was marked after $elapsed s"
    [ $elapsed -le $max_mark_secs ] || fail "the mark took more than $max_mark_secs s"
    is_registered orders-2 $url
}

eureka_address() {
    docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$(docker compose ps --quiet eureka)"
}

create_checkout() {
    mkdir -p "$1"
    cp -R "$CONTAINERS_DIR/context/deploy" "$root/.dockerignore" "$1/"
    # Overrides the private networks in a configuration from `init`: a named engine can reach real ones.
    printf 'FROM rs-registry-tested\nENV RS_REGISTRY_PROBE_NETWORKS=127.77.0.1\n' >"$1/deploy/Dockerfile"
}

print_container_logs() {
    local container
    for container in $(docker ps --all --format '{{.Names}}'); do
        echo "--- $container"
        docker logs --tail 30 "$container"
    done
}

reset_engine() {
    docker ps --all --quiet | xargs -r docker rm --force
    docker volume ls --quiet | xargs -r docker volume rm
    # Docker can miscount the endpoints of containers that leave a network concurrently, and then never removes it.
    # `network rm` would fail; `network prune` skips it. No two scenarios share a network.
    docker network prune --force --filter label=com.docker.compose.project
    docker network prune --force --filter label=rs-registry-test
    docker images --quiet rs-registry:latest | xargs -r -I{} docker rmi rs-registry:latest
}

# shellcheck source=tests/deploy/containers/regards.sh
. "$root/tests/deploy/containers/regards.sh"
all_scenarios+=(regards health_check_settings)

[ $# -gt 0 ] || set -- "${all_scenarios[@]}"
for scenario in "$@"; do
    [[ " ${all_scenarios[*]} " == *" $scenario "* ]] || fail "unknown scenario \"$scenario\"; choose from: ${all_scenarios[*]}"
done
# reset_engine deletes everything, so check here too: this script can be run without engine.sh.
contents=$(docker ps --all --quiet && docker volume ls --quiet) || fail "cannot query the engine"
[ -z "$contents" ] || fail "the engine has containers or volumes, which the scenarios would delete; use tests/deploy/containers/run.sh"
docker load --quiet --input "$CONTAINERS_DIR/image.tar"
mkdir -p "$bin"
docker cp "$(docker create rs-registry-tested):/rs-registry" "$bin/"
reset_engine >/dev/null

failed=0
for scenario in "$@"; do
    work=$CONTAINERS_DIR/$scenario
    started=$SECONDS
    rm -rf "$work"
    create_checkout "$work"
    # A job, because bash ignores `set -e` in a command whose status is tested.
    (cd "$work" && "$scenario") >"$work.log" 2>&1 </dev/null &
    if wait $!; then
        echo "$scenario: ok ($((SECONDS - started)) s)"
    else
        print_container_logs
        cat "$work.log"
        echo "$scenario: FAILED"
        failed=$((failed + 1))
    fi
    reset_engine >/dev/null
done
echo "containers: $(($# - failed)) passed, $failed failed"
[ "$failed" -eq 0 ]
