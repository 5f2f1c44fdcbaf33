# Alerts for Prometheus (`rule_files`), for nodes of Shoal and for agents of its Consul alike.
groups:
  - name: shoal
    rules:
      - alert: NoLeader
        expr: >
          sum by (job) (shoal_store_leads) == 0
          or sum by (job) (consul_server_isLeader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no server leads, so that nothing can be written"

      - alert: NoServerMayFail
        expr: >
          count by (job) (shoal_store_has_leader == 1)
            <= floor(max by (job) (shoal_store_voters) / 2) + 1
            and max by (job) (shoal_store_voters) > 2
          or max by (job) (consul_autopilot_failure_tolerance) == 0
            and max by (job) (consul_raft_peers) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: if one more server fails, the store stops"

      - alert: MembersFail
        expr: >
          max by (job) (increase(shoal_members_failed_total[10m])) > 0
          or max by (job) (increase(consul_serf_member_failed[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: members failed in the last ten minutes"

      - alert: LeadersChange
        expr: >
          sum by (job) (increase(shoal_store_elections_won_total[15m])) > 2
          or sum by (job) (increase(consul_raft_state_leader[15m])) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: leaders change often; look at disks, processors and the network"

      - alert: SlowDisk
        expr: >
          histogram_quantile(0.99, sum by (job, instance, le) (rate(shoal_store_sync_seconds_bucket[5m]))) > 0.1
          or max by (job, instance) (consul_raft_leader_dispatchLog{quantile="0.99"}) > 100
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: its disk takes more than 0.1 s to sync, which delays all writes"
