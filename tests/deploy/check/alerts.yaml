# Run with: promtool test rules tests/deploy/check/alerts.yaml. Two clusters share a job, as identically named releases in two
# namespaces do under the Prometheus Operator. A failure in production must alert even though staging is healthy.
rule_files: [../../../deploy/prometheus/alerts.yaml]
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

  - name: overload fires once per node, and not for a brief burst
    interval: 15s
    input_series:
      - series: rs_registry_overload_shed_total{namespace="production", job="registry-peers", instance="10.0.0.1:8761", kind="fetch"}
        values: 0+100x40
      - series: rs_registry_overload_shed_total{namespace="production", job="registry-peers", instance="10.0.0.1:8761", kind="handshake"}
        values: 0+10x40
      - series: rs_registry_overload_shed_total{namespace="production", job="registry-peers", instance="10.0.0.2:8761", kind="fetch"}
        values: 0x2 900x40
    alert_rule_test:
      - alertname: RsRegistryOverloaded
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: production, job: registry-peers, instance: "10.0.0.1:8761"}
            exp_annotations:
              summary: 10.0.0.1:8761 is overloaded
              description: The node rejects fetches or connections, so clients may have stale registries. Add CPU or learners.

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
      - series: rs_registry_alerts{namespace="production", job="registry-peers", instance="a:8761", kind="heartbeats_lost", severity="critical", application=""}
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
          - exp_labels: {severity: critical, namespace: production, job: registry-peers, kind: heartbeats_lost}
            exp_annotations:
              summary: Instances are missing heartbeats in production/registry-peers (heartbeats_lost)
              description: Run "rs-registry get alerts" for the cause and the next step.
      - alertname: RsRegistryNodeWarning
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: production, job: registry-peers, kind: webhook_failing}
            exp_annotations:
              summary: A node of production/registry-peers reports webhook_failing
              description: Run "rs-registry get alerts" for the cause and the next step.

  - name: a dead application fires one rule
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{job="r", instance="a"}
        values: 1x120
      - series: rs_registry_alerts{job="r", instance="a", kind="outage", severity="critical", application="ORDERS"}
        values: 1x120
      - series: rs_registry_alerts{job="r", instance="a", kind="self_preservation", severity="info", application="ORDERS"}
        values: 1x120
      - series: rs_registry_self_preservation_in_force{job="r", instance="a", application="ORDERS"}
        values: 1x120
      - series: rs_registry_alerts{job="r", instance="a", kind="self_preservation", severity="warning", application=""}
        values: 1x120
      - series: rs_registry_self_preservation_in_force{job="r", instance="a"}
        values: 1x120
    promql_expr_test:
      - expr: &firing count by (alertname, application) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="RsRegistryApplicationDown", application="ORDERS"}', value: 1}

  - name: an escalation replaces the warning
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{job="r", instance="a"}
        values: 1x120
      - series: rs_registry_alerts{job="r", instance="a", kind="degraded", severity="warning", application="ORDERS"}
        values: 1x32 stale
      - series: rs_registry_alerts{job="r", instance="a", kind="outage", severity="critical", application="ORDERS"}
        values: _x33 1x40
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="RsRegistryApplicationDegraded", application="ORDERS"}', value: 1}
      - expr: *firing
        eval_time: 9m30s
        exp_samples:
          - {labels: '{alertname="RsRegistryApplicationDown", application="ORDERS"}', value: 1}

  - name: an old outage does not mask self-preservation, but a silence does
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{job="r", instance="a"}
        values: 1x120
      - series: rs_registry_alerts{job="r", instance="a", kind="outage", severity="critical", application="VAULT"}
        values: 1x120
      - series: rs_registry_alerts{job="r", instance="a", kind="self_preservation", severity="warning", application=""}
        values: _x80 1x40
      - series: rs_registry_self_preservation_in_force{job="r", instance="a"}
        values: 0x80 1x40
      - series: rs_registry_alerts{job="r", instance="a", kind="self_preservation", severity="info", application="ORDERS"}
        values: 1x120
      - series: rs_registry_alerts{job="r", instance="a", kind="degraded", severity="warning", application="ORDERS"}
        values: 1x120
      - series: rs_registry_self_preservation_in_force{job="r", instance="a", application="ORDERS"}
        values: 1x120
      - series: rs_registry_self_preservation_in_force{job="r", instance="a", application="SILENCED"}
        values: 1x120
    promql_expr_test:
      - expr: *firing
        eval_time: 23m
        exp_samples:
          - {labels: '{alertname="RsRegistryApplicationDown", application="VAULT"}', value: 1}
          - {labels: '{alertname="RsRegistrySelfPreservation"}', value: 1}
          - {labels: '{alertname="RsRegistryApplicationDegraded", application="ORDERS"}', value: 1}

  - name: a flapping application does not resolve between failures
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{job="r", instance="a"}
        values: 1x120
      - series: rs_registry_alerts{job="r", instance="a", kind="outage", severity="critical", application="ORDERS"}
        values: 1x8 stale _x7 1x8 stale
      - series: rs_registry_alerts{job="r", instance="a", kind="degraded", severity="warning", application="MAIL"}
        values: 1x22 stale _x3 1x8 stale
      - series: rs_registry_alerts{job="r", instance="a", kind="outage", severity="critical", application="BLIP"}
        values: 1x1 stale
    promql_expr_test:
      - expr: *firing
        eval_time: 3m30s
        exp_samples:
          - {labels: '{alertname="RsRegistryApplicationDown", application="ORDERS"}', value: 1}
      - expr: *firing
        eval_time: 4m30s
        exp_samples:
          - {labels: '{alertname="RsRegistryApplicationDown", application="ORDERS"}', value: 1}
      - expr: *firing
        eval_time: 6m15s
        exp_samples:
          - {labels: '{alertname="RsRegistryApplicationDown", application="ORDERS"}', value: 1}
          - {labels: '{alertname="RsRegistryApplicationDegraded", application="MAIL"}', value: 1}
      - expr: *firing
        eval_time: 13m
        exp_samples: []

  - name: quorum loss fires one rule and resolves no outage
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{job="r", instance="a"}
        values: 1x8 0x60
      - series: rs_registry_ready{job="r", instance="a"}
        values: 1x8 0x60
      - series: rs_registry_proposals_failed_total{job="r", instance="a", reason="no_quorum"}
        values: 0x8 0+30x60
      - series: rs_registry_http_requests_total{job="r", instance="a", status="503", route="renew"}
        values: 0x8 0+30x60
      - series: rs_registry_alerts{job="r", instance="a", kind="outage", severity="critical", application="ORDERS"}
        values: 1x68
    promql_expr_test:
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="RsRegistryNoLeader"}', value: 1}
          - {labels: '{alertname="RsRegistryApplicationDown", application="ORDERS"}', value: 1}

  - name: a stopped node fires one rule
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{job="r", instance="a"}
        values: 1x120
      - series: rs_registry_build_info{job="r", instance="a"}
        values: 1x60
      - series: rs_registry_build_info{job="r", instance="b"}
        values: 1x4 stale
      - series: up{job="r", instance="b"}
        values: 1x4 0x60
      - series: rs_registry_alerts{job="r", instance="a", kind="node_unreachable", severity="warning", application=""}
        values: _x5 1x60
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RsRegistryNodeDown"}', value: 1}

  - name: an isolated node fires one rule
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{job="r", instance="a"}
        values: 1x120
      - series: rs_registry_committed_index{job="r", instance="a"}
        values: 9000x60
      - series: rs_registry_applied_index{job="r", instance="b"}
        values: 5000x60
      - series: rs_registry_has_leader{job="r", instance="b"}
        values: 0x60
      - series: rs_registry_ready{job="r", instance="b"}
        values: 0x60
      - series: rs_registry_alerts{job="r", instance="a", kind="node_unreachable", severity="warning", application=""}
        values: 1x60
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RsRegistryNodeWithoutLeader"}', value: 1}

  - name: a failed log disk fires one rule
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{job="r", instance="a"}
        values: 1x120
      - series: rs_registry_has_leader{job="r", instance="b"}
        values: 0x60
      - series: rs_registry_ready{job="r", instance="b"}
        values: 0x60
      - series: rs_registry_disk_failed{job="r", instance="b", part="log"}
        values: 1x60
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RsRegistryDiskFailed"}', value: 1}

  - name: a stopped cluster fires one rule
    interval: 15s
    input_series:
      - series: rs_registry_build_info{job="r", instance="a"}
        values: 1x4 stale
      - series: up{job="r", instance="a"}
        values: 1x4 0x60
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RsRegistryGone"}', value: 1}

  - name: symptoms fire without a known cause
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{job="r", instance="a"}
        values: 1x120
      - series: rs_registry_ready{job="r", instance="a"}
        values: 0x60
      - series: rs_registry_proposals_failed_total{job="r", instance="a", reason="overloaded"}
        values: 0+30x60
      - series: rs_registry_http_requests_total{job="r", instance="a", status="503", route="renew"}
        values: 0+30x60
      - series: rs_registry_alerts{job="r", instance="a", kind="node_unreachable", severity="warning", application=""}
        values: 1x60
      - series: rs_registry_eureka_peer_lag_seconds{job="r", instance="a", url="e"}
        values: 90x60
      - series: rs_registry_certificate_end_time_seconds{job="r", instance="a"}
        values: 864000x60
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RsRegistryNotReady"}', value: 1}
          - {labels: '{alertname="RsRegistryProposalsFailing"}', value: 1}
          - {labels: '{alertname="RsRegistryServerErrors"}', value: 1}
          - {labels: '{alertname="RsRegistryNodeWarning"}', value: 1}
          - {labels: '{alertname="RsRegistryEurekaPeerBehind"}', value: 1}
          - {labels: '{alertname="RsRegistryCertificateEndsSoon"}', value: 1}

  - name: an unreachable Eureka peer fires one rule
    interval: 15s
    input_series:
      - series: rs_registry_eureka_peer_reachable{job="r", instance="a", url="e"}
        values: 0x60
      - series: rs_registry_eureka_peer_lag_seconds{job="r", instance="a", url="e"}
        values: 90x60
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RsRegistryEurekaPeerUnreachable"}', value: 1}

  - name: an expiring certificate fires one rule
    interval: 15s
    input_series:
      - series: rs_registry_certificate_end_time_seconds{job="r", instance="a"}
        values: 518400x60
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RsRegistryCertificateEnds"}', value: 1}

  - name: hosts and zones are named
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{job="r", instance="a"}
        values: 1x120
      - series: rs_registry_alerts{job="r", instance="a", kind="host_outage", severity="warning", application="", subject="10.0.0.7"}
        values: 1x20
      - series: rs_registry_alerts{job="r", instance="a", kind="zone_outage", severity="critical", application="", subject="eu-1a"}
        values: 1x20
    alert_rule_test:
      - alertname: RsRegistryInfrastructureDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: r, kind: zone_outage, subject: eu-1a}
            exp_annotations:
              summary: Zone eu-1a is down in r (zone_outage)
              description: Run "rs-registry get alerts" for the cause and the next step.
      - alertname: RsRegistryHostDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: r, subject: 10.0.0.7}
            exp_annotations:
              summary: Host 10.0.0.7 is down in r
              description: Run "rs-registry get alerts" for the cause and the next step.

  - name: a rolling restart and a scale-in fire no rule
    interval: 15s
    input_series:
      - series: rs_registry_has_leader{job="r", instance="a"}
        values: 1x80
      - series: rs_registry_build_info{job="r", instance="a"}
        values: 1x80
      - series: rs_registry_build_info{job="r", instance="b"}
        values: 1x4 stale _x6 1x70
      - series: up{job="r", instance="b"}
        values: 1x4 0x6 1x70
      - series: rs_registry_alerts{job="r", instance="a", kind="node_unreachable", severity="warning", application=""}
        values: _x5 1x6 stale
      - series: rs_registry_leader_changes_total{job="r", instance="a"}
        values: 1x4 2x4 3x4 4x4 5x4 6x4 7x50
      - series: rs_registry_alerts{job="r", instance="a", kind="degraded", severity="info", application="ORDERS"}
        values: 1x80
      - series: rs_registry_alerts{job="r", instance="a", kind="self_preservation", severity="info", application="ORDERS"}
        values: 1x80
      - series: rs_registry_self_preservation_in_force{job="r", instance="a", application="ORDERS"}
        values: 1x80
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 20m
        exp_samples: []

  - name: an election every two minutes fires one rule
    interval: 2m
    input_series:
      - series: rs_registry_leader_changes_total{job="r", instance="a"}
        values: 1+1x10
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RsRegistryLeaderUnstable"}', value: 1}

  - name: a write that the quota rejects fires one rule
    interval: 1m
    input_series:
      - series: rs_registry_quota_rejections_total{job="r", instance="a"}
        values: 0x5 1x5
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="RsRegistryQuotaExceeded"}', value: 1}
