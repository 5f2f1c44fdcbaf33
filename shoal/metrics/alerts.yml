# Alerts for Prometheus (`rule_files`). The group `shoal` is for nodes and Consul agents, `shoal-raft`
# for services on `RaftDriver`, and `shoal-jobs` for both. Each job is one cluster, unless the label
# `namespace` divides it. The last two groups also divide it by the label `app`.
groups:
  - name: shoal
    rules:
      - alert: NoLeader
        expr: >
          sum by (job, namespace) (shoal_store_leads) == 0
          or sum by (job, namespace) (consul_server_isLeader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the cluster has no leader, so writes fail"

      - alert: NoServerScraped
        expr: >
          (count by (job, namespace) (count_over_time(shoal_store_leads[1d]))
            or count by (job, namespace) (count_over_time(consul_server_isLeader[1d])))
          unless (count by (job, namespace) (shoal_store_leads) or count by (job, namespace) (consul_server_isLeader))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: Prometheus cannot scrape any server, so the cluster may be down"

      - alert: NoServerMayFail
        expr: >
          count by (job, namespace) (shoal_store_has_leader == 1)
            <= floor(max by (job, namespace) (shoal_store_voters) / 2) + 1
            and max by (job, namespace) (shoal_store_voters) > 2
          or max by (job, namespace) (consul_autopilot_failure_tolerance) == 0
            and max by (job, namespace) (consul_raft_peers) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the cluster will lose its quorum if one more server fails"

      - alert: VoterDown
        expr: >
          max by (job, namespace) (shoal_store_voters_down) > 0
          or min by (job, namespace) (consul_autopilot_healthy) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a voter is down, so fewer failures are tolerated; restart, replace or remove it"

      - alert: TwoClusters
        expr: max by (job, namespace) (shoal_store_foreign_servers) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: servers of two clusters share a gossip pool; see `shoal store status`"

      - alert: MembersFail
        expr: >
          max by (job, namespace) (increase(shoal_members_failed_total[10m])) > 0
          or max by (job, namespace) (increase(consul_serf_member_failed[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: at least one member failed in the last ten minutes"

      - alert: LeadersChange
        expr: >
          sum by (job, namespace) (increase(shoal_store_elections_won_total[15m])) > 2
          or sum by (job, namespace) (increase(consul_raft_state_leader[15m])) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: more than two leader changes in 15 minutes; check disks, CPU and network"

      - alert: QuotaNearlyFull
        expr: >
          max by (job, namespace) (shoal_store_data_bytes / (shoal_store_quota_bytes > 0)) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the store uses more than 80% of its quota"

      - alert: QuotaFull
        expr: >
          max by (job, namespace) (shoal_store_data_bytes / (shoal_store_quota_bytes > 0)) > 0.95
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the store uses more than 95% of its quota; at the quota, writes that add data fail"

      - alert: MemoryNearlyFull
        expr: >
          shoal_store_memory_estimate_bytes > 0.9 * shoal_store_memory_limit_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a snapshot may need more memory than the server has; raise its limit, or delete data"

      - alert: CertificateExpiring
        expr: >
          shoal_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a TLS certificate ({{ $labels.certificate }}) expires within 14 days; new connections then fail"

      - alert: StateDiverged
        expr: >
          shoal_store_diverged > 0 or shoal_store_disputed > 0 or shoal_objects_diverged > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the store or a replicated object differs between servers"

      - alert: ServerBlocked
        expr: >
          shoal_store_halted > 0 or shoal_objects_blocked > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the server cannot apply its log or save a replicated object; run shoal store status"

      - alert: SlowDisk
        expr: >
          histogram_quantile(0.99, sum by (job, namespace, instance, le) (rate(shoal_store_sync_seconds_bucket[5m]))) > 0.1
          or max by (job, namespace, instance) (consul_raft_leader_dispatchLog{quantile="0.99"}) > 100
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the p99 disk sync latency exceeds 0.1 s, which can delay writes"

  - name: shoal-jobs
    rules:
      # The second window is for a job that runs, or fails, only once in several hours.
      - alert: JobKeepsFailing
        expr: >
          (sum by (job, namespace, app, name) (increase(shoal_lock_outcomes_total{outcome="failed"}[15m])) >= 2
            unless sum by (job, namespace, app, name) (increase(shoal_lock_outcomes_total{outcome="finished"}[15m])) > 0)
          or (sum by (job, namespace, app, name) (increase(shoal_lock_outcomes_total{outcome="failed"}[1d])) >= 2
            unless sum by (job, namespace, app, name) (increase(shoal_lock_outcomes_total{outcome="finished"}[1d])) > 0)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the job under {{ $labels.name }} keeps failing; the log has the cause"

      - alert: JobHangs
        expr: shoal_lock_job_age_seconds > 900
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the job under {{ $labels.name }} has been running for over 15 minutes"

  - name: shoal-raft
    rules:
      - alert: RaftNoLeader
        expr: sum by (job, namespace, app) (shoal_raft_leads) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the cluster has no leader, so writes fail"

      - alert: RaftNoServerScraped
        expr: >
          count by (job, namespace, app) (count_over_time(shoal_raft_leads[1d]))
          unless count by (job, namespace, app) (shoal_raft_leads)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: Prometheus cannot scrape any server, so the cluster may be down"

      - alert: RaftNoServerMayFail
        expr: >
          sum by (job, namespace, app) (shoal_raft_ready) <= floor(max by (job, namespace, app) (shoal_raft_voters) / 2) + 1
          and max by (job, namespace, app) (shoal_raft_voters) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the cluster will lose its quorum if one more server fails"

      - alert: RaftTwoClusters
        expr: sum by (job, namespace, app) (shoal_raft_leads) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: several servers are leaders, so the job contains more than one cluster"

      - alert: RaftServerNotReady
        expr: shoal_raft_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the server is not ready; its log says why"

      - alert: RaftServerHasProblems
        expr: shoal_raft_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the server reports a problem; see its status or its log"

      - alert: RaftServerHalted
        expr: shoal_raft_halted > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the server cannot apply its log; see its status"

      - alert: RaftStateDiverged
        expr: shoal_raft_diverged > 0 or shoal_raft_disputed > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the application's state differs between servers"
          description: "After a deploy, roll back first: a changed result, snapshot or digest needs a new version. Otherwise, make the application deterministic."

      - alert: RaftQuotaNearlyFull
        expr: max by (job, namespace, app, unit) (shoal_raft_quota_used / shoal_raft_quota_limit) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the store uses more than 80% of its quota of {{ $labels.unit }}"

      - alert: RaftQuotaFull
        expr: max by (job, namespace, app, unit) (shoal_raft_quota_used >= 0.95 * shoal_raft_quota_limit)
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the store uses at least 95% of its quota of {{ $labels.unit }}; at the quota, writes that add data fail"

      - alert: RaftPrefixQuotaNearlyFull
        expr: max by (job, namespace, app, prefix, unit) (shoal_raft_prefix_quota_used / shoal_raft_prefix_quota_limit) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the prefix {{ $labels.prefix }} uses more than 80% of its quota of {{ $labels.unit }}; see `shoal quota list`"

      - alert: RaftVersionsHeld
        expr: max by (job, namespace, app) (shoal_raft_versions_held) > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: versions have been held for a day; call `hold_versions(False)` on the leader"

      - alert: RaftLeadersChange
        expr: changes((max by (job, namespace, app) (shoal_raft_term))[15m:1m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: more than three elections in 15 minutes; check disks, CPU and network"

      - alert: RaftRequestsTimeOut
        expr: rate(shoal_raft_failures_total{code="timeout"}[3m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: requests keep timing out"

      - alert: RaftOverloaded
        expr: rate(shoal_raft_failures_total{code="busy"}[3m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the server keeps refusing requests; reduce the load, or find the slow disk, link or command"

      - alert: RaftSlowCommands
        expr: shoal_raft_apply_delay_seconds > 1 or shoal_raft_command_delay_seconds > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: commands wait over a second to be applied"

      - alert: RaftSlowDisk
        expr: histogram_quantile(0.99, rate(shoal_raft_sync_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the p99 disk sync latency exceeds 0.1 s, which can delay writes"
