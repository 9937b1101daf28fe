# Translates the rendered ServiceMonitor into a Prometheus configuration, as the Prometheus Operator does. The input
# lists the live Secrets and EndpointSlices, which have their Services' labels.
(.items + $rendered[0]) as $objects
| def secret($ref): $objects[] | select(.kind == "Secret" and .metadata.name == $ref.name) | .data[$ref.key] | @base64d;
($objects[] | select(.kind == "ServiceMonitor") | .spec) as $monitor
| $monitor.endpoints[0] as $endpoint
| [
    $objects[]
    | select(.kind == "EndpointSlice" and .metadata.labels + $monitor.selector.matchLabels == .metadata.labels)
    | "\(.endpoints[].addresses[0]):\(.ports[] | select(.name == $endpoint.port) | .port)"
] as $targets
| {
    ca: secret($endpoint.tlsConfig.ca.secret),
    config: {scrape_configs: [{
        job_name: "rs-registry",
        scheme: $endpoint.scheme,
        metrics_path: $endpoint.path,
        scrape_interval: $endpoint.interval,
        tls_config: {ca_file: "scrape-ca.pem", server_name: $endpoint.tlsConfig.serverName},
        basic_auth: {username: secret($endpoint.basicAuth.username), password: secret($endpoint.basicAuth.password)},
        static_configs: [{targets: $targets}]
    }]}
}
