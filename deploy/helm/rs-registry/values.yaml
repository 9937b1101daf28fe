# Override the chart name, or the full name, in resource names.
nameOverride: ""
fullnameOverride: ""

image:
  # The repository that you pushed the image to (see deploy/Dockerfile).
  repository: rs-registry
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
# Defaults to those of the nodes' service account. With Argo CD or "helm template", the Jobs that have their own accounts
# get only the ones listed here.
imagePullSecrets: []

# Number of nodes. Pod rs-registry-1 is node 1.
replicas: 3
# Number of voters that bootstrap the cluster, at most replicas. Never change it after installation. Additional pods join
# automatically as learners; make them voters with "rs-registry cluster promote".
foundingReplicas: 3
# Node ID overrides by pod ordinal, such as {"2": {nodeId: 102, replaces: 2}}. nodeId must be higher than any ID used
# before. replaces is the lost voter, if any; 0 clears a value that --reuse-values would retain. A node that only lost its
# disk needs no entry: it rejoins automatically.
replacements: {}

clusterName: rs-registry
clusterDomain: cluster.local
# An IP address. Use "::" in IPv6-only clusters.
listenHost: 0.0.0.0
# Additional configuration file settings, such as {max_connections: 20000}. See docs/reference/configuration.md.
settings: {}
# Probe instances in these networks even if they renew through a proxy; [none] turns probes off. See docs/operate/probes.md.
# The default is [private] with authentication, and [] without.
probeNetworks: null
# Eureka servers to replicate to, such as {url: "https://user@eureka-1.internal:8761/eureka/"}, or {urls: [...]} for
# the nodes of one remote site. An entry can name Secrets: passwordSecret (key "password", read at startup), tokenSecret
# (key "token"), certSecret (a client certificate; keys "tls.crt" and "tls.key") and caSecret (key "ca.crt").
eurekaPeers: []
# Webhooks, as in the configuration file: {url, events, format, applications, includeSecrets, proxyUrl}. An entry can
# name Secrets: signingSecret (key "secret"), tokenSecret (key "token") and caSecret (key "ca.crt"). To keep a secret URL
# out of your values file, omit that url and pass --set-file 'webhooks[0].url=FILE' along with the file.
webhooks: []
# Additional env, volumes and volumeMounts entries for the pods. Do not repeat a variable, such as the chart's POD_NAME:
# upgrades merge them by name.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Set to true to run without TLS and authentication: any client that reaches the pods can then read and write. Otherwise
# the chart generates each of the three Secrets below that you do not name, and renews the certificate.
insecure: false
tls:
  # Secret with tls.crt and tls.key for the client port. The certificate must cover every name that clients use.
  clientSecret: ""
  # Secret with tls.crt, tls.key and ca.crt for mTLS between nodes. The certificate needs server and client usages, and
  # must cover *.FULLNAME-peers.NAMESPACE.svc.CLUSTERDOMAIN.
  peerSecret: ""
  # Additional host names and IP addresses for the generated certificate, such as a load balancer's.
  extraNames: []
  # Accept client certificates from the CAs in a Secret or a ConfigMap, such as {configMap: clients-ca, key: ca.crt}. The
  # key defaults to ca.crt. Requires clientSecret, [[certificate]] entries in auth.toml, and a CA other than the peers'.
  clientCA: {}
auth:
  # Secret with auth.toml, which defines users, tokens, client certificates and JWT issuers. See docs/operate/identity.md. Its
  # other keys become files next to auth.toml, for an issuer's keys_file, ca_file or client_secret_file.
  secret: ""
  # More such files from other Secrets and ConfigMaps, such as {secret: sso, key: client-secret} or
  # {configMap: kube-root-ca.crt, key: ca.crt, path: kubernetes-ca.pem}. The path defaults to the key.
  files: []

# An upgrade cannot change these values. To grow the volumes, edit each PersistentVolumeClaim.
persistence:
  size: 4Gi
  # Defaults to the cluster's default class. Use an SSD that syncs 4 KiB in a few milliseconds. Do not use NFS.
  storageClass: ""

# Sized for up to 100,000 instances. Do not set a CPU limit: throttling triggers leader elections.
resources:
  requests:
    cpu: 250m
    memory: 320Mi
  limits:
    memory: 640Mi

# How long a terminating pod keeps serving, so that endpoints and load balancers can remove it first.
drainSeconds: 10
# Time allowed for graceful shutdown. Must exceed settings.stop_timeout_ms (default 10 s).
stopSeconds: 20

# How pods are spread across machines. required gives each its own, auto does if the cluster has enough at the time,
# preferred lets them share whenever no other machine is available, and none sets no rule. See "Machines" in docs/install/kubernetes.md.
antiAffinity: required
# Use each topologyKey once: upgrades merge these entries by that key.
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
nodeSelector: {}
tolerations: []
priorityClassName: ""
# The pods must not get a service mesh sidecar. If the namespace injects one, add the label sidecar.istio.io/inject: "false"
# or the annotation linkerd.io/inject: disabled. The pods of Jobs and tests use tools.podAnnotations and tools.podLabels.
podAnnotations: {}
podLabels: {}
# Labels for all objects and pods, and annotations for all objects.
commonLabels: {}
commonAnnotations: {}

# Omit runAsUser, runAsGroup and fsGroup, so that OpenShift can assign them.
openshift: false
# Each field replaces its default, and null removes it. The defaults are runAsNonRoot: true; runAsUser, runAsGroup and
# fsGroup: 65532; fsGroupChangePolicy: OnRootMismatch; and seccompProfile: {type: RuntimeDefault}. The pods need
# an fsGroup, from here or from the platform, to read their Secrets.
podSecurityContext: {}
# The same for containers: allowPrivilegeEscalation: false, readOnlyRootFilesystem: true and capabilities: {drop: [ALL]}.
securityContext: {}

serviceAccount:
  # Nodes need the account's token only to accept service account tokens; see docs/operate/jwt.md.
  mountToken: false
  create: false
  # Defaults to the full name if create is set, and otherwise to the namespace's default account. Without create, the
  # account must exist before the hooks run.
  name: ""
  annotations: {}

# Reject an upgrade that would restart pods while some are not ready, or with settings that the image rejects. Helm needs
# permission to get pods and to create a Job.
upgradeCheck:
  enabled: true
  # Skip the check for this release revision only. The error message has the number.
  skipRevision: 0
  # Also check in a pre-upgrade Job, for Argo CD, which renders charts without access to the cluster. The Job fails every
  # sync unless all pods become ready within 60 s, so turn it off for a sync that is the repair.
  hook: false

# Run a shell instead of a node in every pod, for a restore or quorum recovery. See docs/operate/kubernetes-operations.md.
maintenance: false

# Scheduled backups, named CLUSTERNAME-TIME.backup.
backup:
  enabled: false
  schedule: "17 * * * *"
  # Number of recent backups to retain. The last backup from before each data loss or quorum recovery is never deleted,
  # and neither are those of other cluster names, such as from before a restore.
  keep: 48
  # A PersistentVolumeClaim that you create, so that it outlives the release. It needs space for keep + 1 backups,
  # and for those that are never deleted.
  existingClaim: ""
  # Credentials with the admin role: user and passwordSecret (key "password"), tokenSecret (key "token"), or certSecret
  # (keys "tls.crt" and "tls.key"). Defaults to the generated password. "helm test" uses these and the next three values too.
  user: admin
  passwordSecret: ""
  tokenSecret: ""
  certSecret: ""
  # Secret with the CA of the nodes' certificate (key "ca.crt"). Defaults to tls.clientSecret.
  caSecret: ""
  # Trust the image's public CAs instead.
  systemCA: false
  # HOST:PORT addresses that the certificate covers. Defaults to each POD.FULLNAME-peers.NAMESPACE:8761.
  hosts: []
  # Defaults to the nodes' resources, because verifying a backup loads it into memory.
  resources: {}

# The pods of Jobs and tests. Their images are pulled only for the features that use them.
tools:
  podAnnotations: {}
  podLabels: {}
  # For backup and maintenance. BusyBox must be statically linked.
  busyboxImage: docker.io/library/busybox:1.37.0-musl
  # For upgradeCheck.hook. Defaults to registry.k8s.io/kubectl in the cluster's minor version.
  kubectlImage: ""
  resources:
    requests:
      cpu: 10m
      memory: 32Mi
    limits:
      memory: 256Mi

service:
  type: ClusterIP
  port: 8761
  annotations: {}
  # Keep serving reads without a quorum, at the cost of also routing to pods that are down. Rolling updates are
  # unaffected. See "Client URLs" in docs/install/kubernetes.md.
  publishNotReadyAddresses: false

# Serve DNS on a separate Service, for the cluster's DNS server to forward to. See docs/clients/dns.md.
dns:
  # Also renames the container to rs-registry-dns.
  enabled: false
  # Set a fixed address, so that the forwarding rule still works if the Service is recreated.
  clusterIP: ""

networkPolicy:
  # Restrict the peer port to the pods of this release.
  enabled: true
  # Sources allowed on the client and DNS ports, as in a NetworkPolicy's "from". Include Prometheus. Empty allows all.
  clients: []
  # Additional sources allowed on the DNS port if clients is set. Defaults to the kube-dns pods in kube-system, through
  # which every pod can resolve names once you add a forwarding rule. Set [] to allow only clients.
  # dnsForwarders: []

# Requires the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
  # Endpoint fields. Each replaces its default, and null removes it. tlsConfig defaults to the generated CA, and basicAuth
  # to the generated user apps; with your own Secrets, set them here.
  endpoint: {}
