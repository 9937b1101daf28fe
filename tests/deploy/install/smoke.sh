#!/usr/bin/env bash
# Smoke-tests `dev`, `run`, `drain` and `serve`. Must work on macOS: use only bash 3.2, POSIX tools, curl and python3.
# Uses four ports from HTTP_PORT and three from PEER_PORT.
#
# Usage: tests/deploy/install/smoke.sh BINARY
set -euo pipefail
[ $# -eq 1 ] || { echo "usage: $0 BINARY" >&2; exit 2; }
binary=$1
http_port=${HTTP_PORT:-28761}
peer_port=${PEER_PORT:-29761}
service_port=$((http_port + 3))
url=http://127.0.0.1:$http_port
export RS_REGISTRY_THREADS=${TEST_WORKERS:-4}
work=$(mktemp -d)
server='' wrapper=''

cleanup() {
    local status=$? pid
    for pid in $wrapper $server; do
        kill "$pid" 2>/dev/null || true
        wait "$pid" || true
    done
    [ "$status" -eq 0 ] || tail -n 30 "$work"/*.log >&2 || true
    rm -rf "$work"
    exit "$status"
}
trap cleanup EXIT
fail() { echo "smoke: $*" >&2; exit 1; }

# eventually DESCRIPTION COMMAND...
eventually() {
    local deadline=$((SECONDS + 60)) description=$1
    shift
    until "$@"; do
        kill -0 "$server" 2>/dev/null || fail "the server exited while waiting for $description"
        [ "$SECONDS" -lt "$deadline" ] || fail "timed out waiting for $description"
        sleep 0.2
    done
}
get() { curl -sf --max-time 5 -H 'Accept: application/json' "$1"; }
responds() { get "$1" >/dev/null; }
has_status() { [[ $(get "$url/eureka/apps/SMOKE/smoke-1") == *"\"status\":\"$1\""* ]]; }
is_deregistered() { [ "$(curl -s --max-time 5 -o /dev/null -w '%{http_code}' "$url/eureka/apps/SMOKE/smoke-1")" = 404 ]; }
stop_server() {
    kill -TERM "$server"
    wait "$server" || fail "$1 exited with status $? on SIGTERM"
    server=
}

"$binary" dev --data-dir "$work/dev" --http-port "$http_port" --peer-port "$peer_port" >"$work/dev.log" 2>&1 &
server=$!
for node in 0 1 2; do
    eventually "node $((node + 1))" responds "http://127.0.0.1:$((http_port + node))/readyz"
done
responds "$url/" || fail "the dashboard does not load"
echo "smoke: dev started three nodes"

# Not `-m http.server`, whose reverse DNS lookup at startup can stall on macOS.
service='import http.server, os, socketserver
socketserver.TCPServer.allow_reuse_address = True
socketserver.TCPServer(("127.0.0.1", int(os.environ["PORT"])), http.server.SimpleHTTPRequestHandler).serve_forever()'
"$binary" run --urls "$url" --app SMOKE --id smoke-1 --ip 127.0.0.1 --port "$service_port" --check / --settle 0s \
    --drain-timeout 5s -- python3 -c "$service" >"$work/run.log" 2>&1 &
wrapper=$!
eventually "run to register its command" has_status UP
echo "smoke: run registered its command"

"$binary" drain --urls "$url" --force --settle 0s --timeout 60s SMOKE smoke-1 >"$work/drain.log" 2>&1 || fail "drain failed"
eventually "the drained status" has_status OUT_OF_SERVICE
echo "smoke: drain took the instance out of service"

kill -TERM "$wrapper"
# run exits with the status of its command, which SIGTERM ends.
wait "$wrapper" || [ $? -eq 143 ] || fail "run failed on SIGTERM"
wrapper=
eventually "run to deregister" is_deregistered
! responds "http://127.0.0.1:$service_port/" || fail "run left its command running"
stop_server dev
! responds "$url/livez" || fail "dev left a node running"

start_node() {
    "$binary" serve --node-id 1 --data-dir "$work/node" --http-addr "127.0.0.1:$http_port" \
        --peer-addr "127.0.0.1:$peer_port" --initial-cluster "1=127.0.0.1:$peer_port" >>"$work/serve.log" 2>&1 &
    server=$!
    eventually "the node" responds "$url/readyz"
}
start_node
curl -sSf --max-time 10 "$url/eureka/apps/SMOKE" -H 'Content-Type: application/json' -d '{"instance": {
    "instanceId": "smoke-1", "app": "SMOKE", "hostName": "smoke-1", "ipAddr": "127.0.0.1", "port": 8080, "status": "UP",
    "dataCenterInfo": {"name": "MyOwn"}}}' || fail "registration failed"
kill -KILL "$server"
wait "$server" 2>/dev/null || true
start_node
eventually "the registration to survive a crash" has_status UP
stop_server serve
echo "smoke: serve kept a registration across a crash"
