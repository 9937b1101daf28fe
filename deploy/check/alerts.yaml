# promtool test rules deploy/check/alerts.yaml: two clusters of the same job, as the Prometheus operator makes them of two
# releases of one name in two namespaces. What is wrong in production must alert although all is well in staging.
rule_files: [../prometheus/alerts.yaml]
evaluation_interval: 15s

tests:
  - name: one cluster has lost its quorum
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{namespace="production", job="registry-peers", instance="10.0.0.1:8761"}
        values: 1x8 0x40
      - series: rs_registry_has_leader{namespace="staging", job="registry-peers", instance="10.1.0.1:8761"}
        values: 1x48
    alert_rule_test:
      - alertname: RsRegistryNoLeader
        eval_time: 1m
        exp_alerts: []
      - alertname: RsRegistryNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: production, job: registry-peers}
            exp_annotations:
              summary: No node of production/registry-peers knows a leader
              description: >-
                Writes are refused and no lease ends; reads go on. A majority of the nodes must run and reach each other:
                look at /api/cluster and the logs of all of them.

  - name: one cluster is gone altogether
    interval: 15s
    input_series:
      - series: rs_registry_build_info{namespace="production", job="registry-peers", instance="10.0.0.1:8761"}
        values: 1x8 stale
      - series: rs_registry_build_info{namespace="staging", job="registry-peers", instance="10.1.0.1:8761"}
        values: 1x48
    alert_rule_test:
      - alertname: RsRegistryGone
        eval_time: 1m
        exp_alerts: []
      - alertname: RsRegistryGone
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: production, job: registry-peers}
            exp_annotations:
              summary: No node of production/registry-peers can be scraped
              description: >-
                All nodes are down, or Prometheus finds none of them any more. If the cluster was removed on purpose,
                silence this alert: it ends after 6 hours.

  - name: each follower is measured by its own leader
    interval: 15s
    input_series:
      - series: rs_registry_committed_index{namespace="production", job="registry-peers", instance="10.0.0.1:8761"}
        values: 9000x40
      - series: rs_registry_applied_index{namespace="production", job="registry-peers", instance="10.0.0.2:8761"}
        values: 5000x40
      - series: rs_registry_committed_index{namespace="staging", job="registry-peers", instance="10.1.0.1:8761"}
        values: 70x40
      - series: rs_registry_applied_index{namespace="staging", job="registry-peers", instance="10.1.0.2:8761"}
        values: 70x40
    alert_rule_test:
      - alertname: RsRegistryFollowerLags
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: production, job: registry-peers, instance: "10.0.0.2:8761"}
            exp_annotations:
              summary: 10.0.0.2:8761 is 4000 log entries behind
              description: What is read there is old. Its disk, its network or its processors are too slow.

  - name: one cluster cannot reach a Eureka server that the other reaches
    interval: 15s
    input_series:
      - series: >-
          rs_registry_eureka_peer_reachable{namespace="production", job="registry-peers", url="http://eureka/eureka"}
        values: 0x40
      - series: rs_registry_eureka_peer_reachable{namespace="staging", job="registry-peers", url="http://eureka/eureka"}
        values: 1x40
    alert_rule_test:
      - alertname: RsRegistryEurekaPeerUnreachable
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: production, job: registry-peers, url: "http://eureka/eureka"}
            exp_annotations:
              summary: production/registry-peers cannot tell the Eureka server http://eureka/eureka what clients do
              description: >-
                Changes wait, and are sent when it answers. Meanwhile leases of clients that are here run out there.
                /api/cluster of the leader has the last error.

  # A plain Prometheus, whose targets have no namespace.
  - name: a cluster without a namespace
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{job="rs-registry", instance="node1:8761"}
        values: 0x40
      - series: rs_registry_has_leader{job="rs-registry", instance="node2:8761"}
        values: 0x40
    alert_rule_test:
      - alertname: RsRegistryNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: rs-registry}
            exp_annotations:
              summary: No node of rs-registry knows a leader
              description: >-
                Writes are refused and no lease ends; reads go on. A majority of the nodes must run and reach each other:
                look at /api/cluster and the logs of all of them.

  - name: each application alerts on its own, and an old alert does not mask a new one
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{namespace="production", job="registry-peers", instance="a:8761"}
        values: 1x60
      - series: rs_registry_has_leader{namespace="production", job="registry-peers", instance="isolated:8761"}
        values: 0x60
      - series: rs_registry_alerts{namespace="production", job="registry-peers", instance="a:8761", kind="outage", severity="critical", application="VAULT"}
        values: 1x60
      - series: rs_registry_alerts{namespace="production", job="registry-peers", instance="a:8761", kind="outage", severity="critical", application="ORDERS"}
        values: _x20 1x40
      - series: rs_registry_alerts{namespace="production", job="registry-peers", instance="a:8761", kind="outage", severity="info", application="NIGHTLY"}
        values: 1x60
      - series: rs_registry_alerts{namespace="production", job="registry-peers", instance="isolated:8761", kind="outage", severity="critical", application="STALE"}
        values: 1x60
      - series: rs_registry_alerts{namespace="production", job="registry-peers", instance="a:8761", kind="degraded", severity="warning", application="MAIL"}
        values: 1x60
      - series: rs_registry_alerts{namespace="production", job="registry-peers", instance="a:8761", kind="degraded", severity="warning", application="DEPLOYING"}
        values: _x30 1x8 stale
      - series: rs_registry_alerts{namespace="production", job="registry-peers", instance="a:8761", kind="zone_outage", severity="critical", application=""}
        values: 1x60
      - series: rs_registry_alerts{namespace="production", job="registry-peers", instance="a:8761", kind="webhook_failing", severity="warning", application=""}
        values: 1x60
    alert_rule_test:
      - alertname: RsRegistryApplicationDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: production, job: registry-peers, application: VAULT}
            exp_annotations:
              summary: VAULT has no healthy instances in production/registry-peers
              description: Run "rs-registry get alerts VAULT" for the cause and the next step.
      - alertname: RsRegistryApplicationDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: production, job: registry-peers, application: ORDERS}
            exp_annotations:
              summary: ORDERS has no healthy instances in production/registry-peers
              description: Run "rs-registry get alerts ORDERS" for the cause and the next step.
          - exp_labels: {severity: critical, namespace: production, job: registry-peers, application: VAULT}
            exp_annotations:
              summary: VAULT has no healthy instances in production/registry-peers
              description: Run "rs-registry get alerts VAULT" for the cause and the next step.
      - alertname: RsRegistryApplicationDegraded
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: production, job: registry-peers, application: MAIL}
            exp_annotations:
              summary: MAIL is degraded in production/registry-peers
              description: Run "rs-registry get alerts MAIL" for the cause and the next step.
      - alertname: RsRegistryInfrastructureDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: production, job: registry-peers, kind: zone_outage}
            exp_annotations:
              summary: Instances of several applications failed together in production/registry-peers (zone_outage)
              description: Run "rs-registry get alerts" for the cause and the next step.
      - alertname: RsRegistryNodeWarning
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: production, job: registry-peers, kind: webhook_failing}
            exp_annotations:
              summary: A node of production/registry-peers reports webhook_failing
              description: Run "rs-registry get alerts" for the cause and the next step.
