# The defaults of chart 0.3.0, which "helm upgrade --reuse-values" uses instead of the current ones. Do not update.
nameOverride: ""
fullnameOverride: ""
image:
  repository: rs-registry
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
replicas: 3
foundingReplicas: 3
replacements: {}
clusterName: rs-registry
clusterDomain: cluster.local
listenHost: 0.0.0.0
settings: {}
eurekaPeers: []
webhooks: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
insecure: false
tls:
  clientSecret: ""
  peerSecret: ""
auth:
  secret: ""
persistence:
  size: 4Gi
  storageClass: ""
resources:
  requests:
    cpu: 250m
    memory: 320Mi
  limits:
    memory: 640Mi
drainSeconds: 10
stopSeconds: 20
antiAffinity: required
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
service:
  type: ClusterIP
  port: 8761
  annotations: {}
  publishNotReadyAddresses: false
dns:
  enabled: false
  clusterIP: ""
networkPolicy:
  enabled: true
  clients: []
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
  endpoint: {}
