# shellcheck shell=bash
# For suites that start a configuration from `init` or the chart. Its nodes probe any private address that is registered,
# so such a suite must have no route to a real network.

# Exits unless the network namespace has no routes. Call it before creating the suite's own links.
require_empty_network() {
    local routes
    routes=$(ip -4 route show && ip -6 route show) || exit
    if [ -n "$routes" ]; then
        echo "probes could reach a real network; run this suite in a new network namespace. Routes: $routes" >&2
        exit 1
    fi
}
