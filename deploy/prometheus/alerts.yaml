# Prometheus alerting rules; load them with rule_files: [alerts.yaml]. docs/operate/troubleshooting.md has a runbook for each.
# Clusters are identified by the labels cluster, namespace and job; the first two are optional. The job alone is not
# enough, because the Prometheus Operator gives the same job to identically named releases in different namespaces.
# One incident fires one rule: an "unless" clause drops a symptom that another rule reports. Needs Prometheus 2.42.
groups:
  - name: rs-registry
    rules:
      - alert: RsRegistryNoLeader
        expr: max by (cluster, namespace, job) (rs_registry_has_leader) == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} has no leader"
          description: >-
            Writes are rejected and no lease expires; reads continue. A majority of the voters must be up and able to
            reach each other. Run "rs-registry cluster status" for the cause.

      # The next five rules ignore a node without a leader, whose view of the applications is stale. If no node has a
      # leader, the critical rules use every node, so that quorum loss does not resolve an outage.
      - alert: RsRegistryApplicationDown
        expr: >-
          max by (cluster, namespace, job, application) (
            rs_registry_alerts{severity="critical", application!=""}
            unless on (cluster, namespace, job, instance) (
              rs_registry_has_leader == 0 and on (cluster, namespace, job) rs_registry_has_leader == 1
            )
          ) > 0
        for: 1m
        keep_firing_for: 5m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $labels.application }} has no healthy instances in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}
          description: >-
            Run "rs-registry get alerts {{ $labels.application }}" for the cause and the next step.

      # A range bridges short recoveries here, because keep_firing_for would outlast an escalation.
      - alert: RsRegistryApplicationDegraded
        expr: >-
          max by (cluster, namespace, job, application) (
            max_over_time(rs_registry_alerts{severity="warning", application!=""}[2m])
            and on (cluster, namespace, job, instance) rs_registry_has_leader == 1
          ) > 0
          unless on (cluster, namespace, job, application) (
            rs_registry_alerts{severity="critical"}
            and on (cluster, namespace, job, instance) rs_registry_has_leader == 1
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.application }} is degraded in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}
          description: >-
            Run "rs-registry get alerts {{ $labels.application }}" for the cause and the next step.

      - alert: RsRegistryInfrastructureDown
        expr: >-
          max by (cluster, namespace, job, kind, subject) (
            rs_registry_alerts{kind=~"zone_outage|heartbeats_lost"}
            unless on (cluster, namespace, job, instance) (
              rs_registry_has_leader == 0 and on (cluster, namespace, job) rs_registry_has_leader == 1
            )
          ) > 0
        for: 1m
        keep_firing_for: 5m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ if $labels.subject }}Zone {{ $labels.subject }} is down{{ else }}Instances are missing heartbeats{{ end }}
            in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} ({{ $labels.kind }})
          description: >-
            Run "rs-registry get alerts" for the cause and the next step.

      - alert: RsRegistryHostDown
        expr: >-
          max by (cluster, namespace, job, subject) (
            rs_registry_alerts{kind="host_outage"}
            and on (cluster, namespace, job, instance) rs_registry_has_leader == 1
          ) > 0
        for: 1m
        keep_firing_for: 5m
        labels:
          severity: warning
        annotations:
          summary: Host {{ $labels.subject }} is down in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}
          description: >-
            Run "rs-registry get alerts" for the cause and the next step.

      - alert: RsRegistryNodeWarning
        expr: >-
          max by (cluster, namespace, job, kind) (
            (
              rs_registry_alerts{kind=~"webhook_failing|identity_provider_unreachable|node_warning|invalid_file|config_drift", severity!="info"}
              or (
                rs_registry_alerts{kind="node_unreachable"}
                unless on (cluster, namespace, job) (up == 0 or rs_registry_has_leader == 0)
              )
            )
            and on (cluster, namespace, job, instance) rs_registry_has_leader == 1
          ) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            A node of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} reports {{ $labels.kind }}
          description: >-
            Run "rs-registry get alerts" for the cause and the next step.

      - alert: RsRegistryGone
        expr: >-
          group by (cluster, namespace, job) (present_over_time(rs_registry_build_info[6h]))
          unless group by (cluster, namespace, job) (rs_registry_build_info)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No node of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} can be scraped
          description: >-
            All nodes are down, or Prometheus no longer discovers them. If you removed the cluster, silence this alert;
            it resolves after 6 hours.

      - alert: RsRegistryNodeWithoutLeader
        expr: >-
          rs_registry_has_leader == 0
          and on (cluster, namespace, job) rs_registry_has_leader == 1
          unless on (cluster, namespace, job, instance) rs_registry_disk_failed{part="log"} == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no leader"
          description: >-
            The node rejects writes and may serve stale reads. It is partitioned or cannot write its log. Check its
            /readyz.

      - alert: RsRegistryNodeDown
        expr: >-
          up == 0
          and on (cluster, namespace, job, instance) present_over_time(rs_registry_build_info[1d])
          unless on (cluster, namespace, job) (
            present_over_time(rs_registry_build_info[6h]) unless on (cluster, namespace, job) rs_registry_build_info
          )
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: >-
            The cluster stays available while it has a quorum, but tolerates fewer failures. Restart the node, or
            rebuild it if its disk is lost.

      - alert: RsRegistryNotReady
        expr: >-
          rs_registry_ready == 0
          unless on (cluster, namespace, job, instance) (rs_registry_has_leader == 0 or rs_registry_disk_failed == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: Check its /readyz for the cause.

      - alert: RsRegistryPartPanics
        expr: increase(rs_registry_part_panics_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: Component {{ $labels.part }} panicked on {{ $labels.instance }}
          description: >-
            The node restarted the component and keeps running. Report a bug with the log lines before "background task
            panicked".

      - alert: RsRegistryLogLinesDropped
        expr: increase(rs_registry_dropped_log_lines_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is dropping log lines"
          description: >-
            The node keeps serving, but its audit log is incomplete. Check the log collector that reads its stderr.

      - alert: RsRegistryOverloaded
        expr: sum without (kind) (rate(rs_registry_overload_shed_total[2m])) > 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is overloaded"
          description: The node rejects fetches or connections, so clients may have stale registries. Add CPU or learners.

      - alert: RsRegistryDiskFailed
        expr: rs_registry_disk_failed == 1
        labels:
          severity: critical
        annotations:
          summary: Storage failure on {{ $labels.instance }} ({{ $labels.part }})
          description: >-
            Check its /readyz and logs for the cause. log: the node is out of the cluster until you restart it. state or
            snapshot: the Raft log keeps growing. files: the node is out of file descriptors, and recovers once some are
            free.

      - alert: RsRegistryStateDeviates
        expr: rs_registry_state_deviations > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} detected state divergence from a peer"
          description: >-
            If a majority agrees, the diverged node exits and rebuilds its state on restart; replace the machine if this
            recurs. Otherwise, see "Nodes have different states" in docs/operate/troubleshooting.md.

      - alert: RsRegistryFollowerLags
        expr: >-
          max by (cluster, namespace, job) (rs_registry_committed_index)
          - on (cluster, namespace, job) group_right () rs_registry_applied_index > 1000
          unless on (cluster, namespace, job, instance) rs_registry_has_leader == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} log entries behind"
          description: The node serves stale reads. Check its disk, network and CPU.

      # A rolling restart of five voters can count six changes, which increase() extrapolates.
      - alert: RsRegistryLeaderUnstable
        expr: max by (cluster, namespace, job) (increase(rs_registry_leader_changes_total[15m])) >= 7
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} had {{ $value | humanize }} leader changes in
            15 minutes
          description: >-
            Each election can stall writes for about half a second. Check disk latency, network latency and CPU
            throttling, or raise the election timeouts.

      - alert: RsRegistryLogSyncSlow
        expr: >-
          histogram_quantile(
            0.99,
            sum by (cluster, namespace, job, instance, le) (rate(rs_registry_log_sync_seconds_bucket[5m]))
          ) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: p99 log sync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}
          description: Every write waits for the disks of a quorum. Give the node a faster or dedicated disk.

      - alert: RsRegistryCommitSlow
        expr: >-
          histogram_quantile(
            0.99,
            sum by (cluster, namespace, job, le) (rate(rs_registry_commit_seconds_bucket[5m]))
          ) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            p99 commit latency of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} is
            {{ $value | humanizeDuration }}
          description: Check log sync latency, peer round-trip time and CPU usage, in that order.

      - alert: RsRegistryProposalsFailing
        expr: >-
          sum by (cluster, namespace, job, instance, reason) (
            rate(rs_registry_proposals_failed_total{reason!~"not_leader|client_gone"}[5m])
          ) > 0.1
          unless on (cluster, namespace, job, instance) avg_over_time(rs_registry_has_leader[5m]) < 0.9
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Writes are failing on {{ $labels.instance }} ({{ $labels.reason }})
          description: >-
            Clients get a 503 and try another node. no_quorum or unknown: no quorum within the write timeout.
            overloaded: the write queue is full. too_new: a member needs an upgrade. stopped: the node needs a restart;
            check its logs.

      - alert: RsRegistryServerErrors
        expr: >-
          sum by (cluster, namespace, job, instance) (
            rate(rs_registry_http_requests_total{status=~"5..", route!~"readyz|actuator"}[5m])
          )
          / sum by (cluster, namespace, job, instance) (
            rate(rs_registry_http_requests_total{route!~"readyz|actuator"}[5m])
          ) > 0.05
          unless on (cluster, namespace, job, instance) avg_over_time(rs_registry_has_leader[5m]) < 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} returns 5xx for {{ $value | humanizePercentage }} of requests"
          description: Writes or linearizable reads are not reaching a quorum in time, or the node is overloaded.

      # For the cluster or a site; an application's own rules cover its scope. rs_registry_alerts omits silenced and
      # inhibited scopes. Only an outage that began in the last 15 minutes counts as the same incident.
      - alert: RsRegistrySelfPreservation
        expr: >-
          max by (cluster, namespace, job, application) (
            rs_registry_self_preservation_in_force{application!~"[^*].*"}
            and on (cluster, namespace, job) rs_registry_alerts{kind="self_preservation", application=""}
            unless on (cluster, namespace, job) (
              rs_registry_alerts{severity="critical", kind=~"outage|zone_outage|heartbeats_lost"}
              unless rs_registry_alerts offset 15m
            )
          ) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: >-
            Self-preservation is active in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}
            ({{ if $labels.application }}application {{ $labels.application }}{{ else }}all applications{{ end }})
          description: >-
            Many instances missed heartbeats together, which suggests a network failure. Their leases are held past
            expiry, by default for up to 10 minutes. /api/cluster lists them.

      - alert: RsRegistryEurekaPeerUnreachable
        expr: max by (cluster, namespace, job, url) (rs_registry_eureka_peer_reachable) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} cannot replicate to Eureka peer
            {{ $labels.url }}
          description: >-
            Changes are queued until the peer responds. Meanwhile, instances registered with this cluster expire there.
            Run "rs-registry cluster status" for the last error.

      - alert: RsRegistryEurekaPeerBehind
        expr: >-
          max by (cluster, namespace, job, url) (rs_registry_eureka_peer_lag_seconds) > 60
          unless max by (cluster, namespace, job, url) (rs_registry_eureka_peer_reachable) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: >-
            Eureka peer {{ $labels.url }} is {{ $value | humanizeDuration }} behind
            {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}
          description: >-
            Its clients read stale data because it is slow or overloaded. Run "rs-registry cluster status" for
            the last error, and check the CPU usage of the peer.

      - alert: RsRegistryEurekaPeerRefuses
        expr: sum by (cluster, namespace, job, url) (increase(rs_registry_eureka_peer_refused_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: >-
            Eureka peer {{ $labels.url }} rejected changes from
            {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}
          description: >-
            Rejected changes are not retried, so those instances are stale on the peer until they change again. Run
            "rs-registry cluster status" for the last error.

      - alert: RsRegistryConnectionsNearLimit
        expr: rs_registry_http_connections / rs_registry_http_connections_max > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its connection limit"
          description: >-
            At the limit, new connections have to wait. Raise max_connections and the open file limit, or add learners.

      - alert: RsRegistryFilesNearLimit
        expr: >-
          process_open_fds / process_max_fds > 0.8 and on (cluster, namespace, job, instance) rs_registry_build_info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its open file limit"
          description: >-
            A node without free file descriptors cannot accept connections. Raise the limit (LimitNOFILE, ulimit -n).

      - alert: RsRegistryQuotaExceeded
        expr: increase(rs_registry_quota_rejections_total[5m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} rejects registrations because of max_registry_bytes"
          description: >-
            rs-registry cluster status names the largest application. Stop a faulty client, or add memory.

      - alert: RsRegistryCertificateEndsSoon
        expr: rs_registry_certificate_end_time_seconds - time() < 30 * 24 * 3600 >= 7 * 24 * 3600
        labels:
          severity: warning
        annotations:
          summary: >-
            The {{ $labels.purpose }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: >-
            Replace the file named in the logs; the node reloads it automatically. For peers_authority, first add the
            new CA to that file on every node.

      - alert: RsRegistryCertificateEnds
        expr: rs_registry_certificate_end_time_seconds - time() < 7 * 24 * 3600
        labels:
          severity: critical
        annotations:
          summary: >-
            The {{ $labels.purpose }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: >-
            Once it expires, clients or peers reject this node. Replace the file named in the logs; the node reloads it
            automatically.
