# Alert rules for Prometheus: rule_files: [alerts.yaml]. docs/troubleshooting.md says what to do when one fires.
# They tell clusters apart by the labels cluster, namespace and job, of which the first two may be missing. By the job
# alone they could not: the Prometheus operator gives the same one to releases of one name in two namespaces.
groups:
  - name: rs-registry
    rules:
      - alert: RsRegistryNoLeader
        expr: max by (cluster, namespace, job) (rs_registry_has_leader) == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: No node of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} knows a leader
          description: >-
            Writes are refused and no lease ends; reads go on. A majority of the nodes must run and reach each other:
            look at /api/cluster and the logs of all of them.

      # The next four rules ignore nodes without a leader, whose view of the applications is stale.
      - alert: RsRegistryApplicationDown
        expr: >-
          max by (cluster, namespace, job, application) (
            rs_registry_alerts{severity="critical", application!=""}
            and on (cluster, namespace, job, instance) rs_registry_has_leader == 1
          ) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $labels.application }} has no healthy instances in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}
          description: >-
            Run "rs-registry get alerts {{ $labels.application }}" for the cause and the next step.

      - alert: RsRegistryApplicationDegraded
        expr: >-
          max by (cluster, namespace, job, application) (
            rs_registry_alerts{severity="warning", application!=""}
            and on (cluster, namespace, job, instance) rs_registry_has_leader == 1
          ) > 0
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
          max by (cluster, namespace, job, kind) (
            rs_registry_alerts{kind=~"zone_outage|host_outage|heartbeats_lost"}
            and on (cluster, namespace, job, instance) rs_registry_has_leader == 1
          ) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: >-
            Instances of several applications failed together in {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} ({{ $labels.kind }})
          description: >-
            Run "rs-registry get alerts" for the cause and the next step.

      - alert: RsRegistryNodeWarning
        expr: >-
          max by (cluster, namespace, job, kind) (
            rs_registry_alerts{kind=~"node_unreachable|webhook_failing|node_warning"}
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
            All nodes are down, or Prometheus finds none of them any more. If the cluster was removed on purpose,
            silence this alert: it ends after 6 hours.

      - alert: RsRegistryNodeWithoutLeader
        expr: rs_registry_has_leader == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
          description: >-
            It refuses writes, and what is read there may be old. It is cut off from the others, or its log cannot be
            written: see its /readyz.

      - alert: RsRegistryNodeDown
        expr: up == 0 and on (cluster, namespace, job, instance) present_over_time(rs_registry_build_info[1d])
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: >-
            With a majority of the nodes left everything goes on, but the next failure may be the one too many. If its
            disk is lost, put a new node in its place.

      - alert: RsRegistryNotReady
        expr: rs_registry_ready == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: Its /readyz says why.

      - alert: RsRegistryPartPanics
        expr: increase(rs_registry_part_panics_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "A part of {{ $labels.instance }} panicked: {{ $labels.part }}"
          description: >-
            The node goes on, and has started this part again. Please report it with the lines of the node's log before
            "background task panicked".

      - alert: RsRegistryDiskFailed
        expr: rs_registry_disk_failed == 1
        labels:
          severity: critical
        annotations:
          summary: The {{ $labels.part }} of {{ $labels.instance }} cannot be written
          description: >-
            Its /readyz and its log say why and what to do. Without its log a node takes no part until it is restarted;
            without snapshot or state the log grows. The part files means that it can open none at all: it goes on by
            itself once it can.

      - alert: RsRegistryStateDeviates
        expr: rs_registry_state_deviations > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} sees a node whose state differs from its own"
          description: >-
            Where a majority tells who is right, the other has stopped and rebuilds its state at its next start. If it
            happens again on the same machine, replace the machine.

      - alert: RsRegistryFollowerLags
        expr: >-
          max by (cluster, namespace, job) (rs_registry_committed_index)
          - on (cluster, namespace, job) group_right () rs_registry_applied_index > 1000
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} log entries behind"
          description: What is read there is old. Its disk, its network or its processors are too slow.

      - alert: RsRegistryLeaderUnstable
        expr: max by (cluster, namespace, job) (increase(rs_registry_leader_changes_total[15m])) > 4
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} changed its leader
            {{ $value | humanize }} times in 15 minutes
          description: >-
            Each time writes wait for about half a second. Look for slow disks, a slow network and busy machines, or
            raise the election timeouts.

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
          summary: One of 100 syncs of the log takes {{ $value | humanizeDuration }} at {{ $labels.instance }}
          description: Every write waits for the disks of a majority. Give the node a faster disk, or one of its own.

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
            One of 100 batches of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}
            takes {{ $value | humanizeDuration }}
          description: Look at log sync, at round trips to peers and at processors, in this order.

      - alert: RsRegistryProposalsFailing
        expr: >-
          sum by (cluster, namespace, job, instance, reason) (
            rate(rs_registry_proposals_failed_total{reason!~"not_leader|client_gone"}[5m])
          ) > 0.1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Writes fail at {{ $labels.instance }} ({{ $labels.reason }})
          description: >-
            Clients get 503 and try another node. no_quorum and unknown: no leader with a majority in time. overloaded:
            more writes than can be taken. stopped: this node takes no part; see its log.

      - alert: RsRegistryServerErrors
        expr: >-
          sum by (cluster, namespace, job, instance) (
            rate(rs_registry_http_requests_total{status=~"5..", route!~"readyz|actuator"}[5m])
          )
          / sum by (cluster, namespace, job, instance) (
            rate(rs_registry_http_requests_total{route!~"readyz|actuator"}[5m])
          ) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the answers of {{ $labels.instance }} are 5xx"
          description: Writes, or linearizable reads, find no leader with a majority in time.

      - alert: RsRegistrySelfPreservation
        expr: max by (cluster, namespace, job, application) (rs_registry_self_preservation_in_force) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }} keeps leases beyond their end
            ({{ if $labels.application }}application {{ $labels.application }}{{ else }}all applications{{ end }})
          description: >-
            So many clients fell silent together that a network fault is likely. /api/cluster names them. Each is kept
            for a while at most, then it ends.

      - alert: RsRegistryEurekaPeerUnreachable
        expr: max by (cluster, namespace, job, url) (rs_registry_eureka_peer_reachable) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}
            cannot tell the Eureka server {{ $labels.url }} what clients do
          description: >-
            Changes wait, and are sent when it answers. Meanwhile leases of clients that are here run out there.
            /api/cluster of the leader has the last error.

      - alert: RsRegistryEurekaPeerBehind
        expr: max by (cluster, namespace, job, url) (rs_registry_eureka_peer_lag_seconds) > 60
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: >-
            The Eureka server {{ $labels.url }} is {{ $value | humanizeDuration }} behind
            {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}
          description: >-
            What clients read there is old. It is away, or too slow for what is to be told: look at its answers in
            /api/cluster of the leader, and at its processors.

      - alert: RsRegistryEurekaPeerRefuses
        expr: sum by (cluster, namespace, job, url) (increase(rs_registry_eureka_peer_refused_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: >-
            The Eureka server {{ $labels.url }} refused items of
            {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}
          description: >-
            It misses these changes until the next of the same instances. The last error in /api/cluster of the leader
            says which, and why.

      - alert: RsRegistryConnectionsNearLimit
        expr: rs_registry_http_connections / rs_registry_http_connections_max > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the connections it may have"
          description: Beyond the limit clients have to wait. Raise --max-connections, or add nodes.

      - alert: RsRegistryFilesNearLimit
        expr: >-
          process_open_fds / process_max_fds > 0.8 and on (cluster, namespace, job, instance) rs_registry_build_info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the files open that it may have"
          description: Without file descriptors no connection is taken. Raise the limit (LimitNOFILE, ulimit -n).

      - alert: RsRegistryCertificateEndsSoon
        expr: rs_registry_certificate_end_time_seconds - time() < 30 * 24 * 3600
        labels:
          severity: warning
        annotations:
          summary: >-
            The certificate of {{ $labels.instance }} for {{ $labels.purpose }} expires in {{ $value | humanizeDuration }}
          description: >-
            Put a new one in its place; the node takes it up by itself. Its log names the file. If the purpose is
            peers_authority, first add the new authority to that file at every node.

      - alert: RsRegistryCertificateEnds
        expr: rs_registry_certificate_end_time_seconds - time() < 3 * 24 * 3600
        labels:
          severity: critical
        annotations:
          summary: >-
            The certificate of {{ $labels.instance }} for {{ $labels.purpose }} expires in {{ $value | humanizeDuration }}
          description: >-
            From then on clients, or the other nodes, refuse this node. Put a new certificate in its place; the node
            takes it up by itself. Its log names the file.
