# The application's name in the registry.
app: orders
replicas: 2
image:
  # The repository that you pushed the sample image (deploy/sample/Dockerfile) or your own image to.
  repository: orders
  tag: latest
port: 8000
# Must return a 2xx status while the service is healthy.
healthPath: /health
# Additional env entries for the container. An entry replaces the chart's variable of the same name.
env: []

registry:
  # The URL of the registry's Service, without a path. Put a URL with credentials in secret instead.
  url: http://registry-rs-registry:8761
  # For a registry with TLS and authentication, a Secret that replaces url. With the files from the registry's notes:
  #   kubectl create secret generic orders-registry --from-file=ca.crt=ca.pem \
  #     --from-literal=url="https://apps:$(cat apps.password)@registry-rs-registry:8761"
  # With drain.by=preStop, your Eureka client must also trust that CA, which is mounted at /etc/registry/ca.crt.
  secret: ""

drain:
  # run: "rs-registry run" starts, registers and drains the service. The image needs rs-registry, sh and grep.
  # preStop: the service registers with its own Eureka client, using the pod name as its ID. The image needs sh, grep and curl.
  by: run
  # Maximum wait for callers to fetch the change. Must exceed their longest fetch interval.
  timeoutSeconds: 120
  # Extra wait for caches inside callers. Spring Cloud LoadBalancer caches instances for 35 s.
  settleSeconds: 40
run:
  # The command that "rs-registry run" starts.
  command: [python, /orders.py]
# Time allowed for the service to shut down after the drain.
stopSeconds: 10
