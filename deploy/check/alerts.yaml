# Run with: promtool test rules deploy/check/alerts.yaml. Two clusters share a job, as identically named releases in two
# namespaces do under the Prometheus Operator. A failure in production must alert even though staging is healthy.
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
              summary: production/registry-peers has no leader
              description: >-
                Writes are rejected and no lease expires; reads continue. A majority of the voters must be up and able
                to reach each other. Run "rs-registry cluster status" for the cause.

  - name: a whole cluster disappears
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
                All nodes are down, or Prometheus no longer discovers them. If you removed the cluster, silence this
                alert; it resolves after 6 hours.

  - name: a log collector stalls
    interval: 15s
    input_series:
      - series: rs_registry_dropped_log_lines_total{namespace="production", job="registry-peers", instance="10.0.0.1:8761"}
        values: 0x8 500x100
    alert_rule_test:
      - alertname: RsRegistryLogLinesDropped
        eval_time: 1m
        exp_alerts: []
      - alertname: RsRegistryLogLinesDropped
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: production, job: registry-peers, instance: "10.0.0.1:8761"}
            exp_annotations:
              summary: 10.0.0.1:8761 is dropping log lines
              description: >-
                The node keeps serving, but its audit log is incomplete. Check the log collector that reads its stderr.
      - alertname: RsRegistryLogLinesDropped
        eval_time: 20m
        exp_alerts: []

  - name: follower lag is measured within each cluster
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
              description: The node serves stale reads. Check its disk, network and CPU.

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
              summary: production/registry-peers cannot replicate to Eureka peer http://eureka/eureka
              description: >-
                Changes are queued until the peer responds. Meanwhile, instances registered with this cluster expire
                there. Run "rs-registry cluster status" for the last error.

  # Outside Kubernetes, targets have no namespace label.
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
              summary: rs-registry has no leader
              description: >-
                Writes are rejected and no lease expires; reads continue. A majority of the voters must be up and able
                to reach each other. Run "rs-registry cluster status" for the cause.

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
