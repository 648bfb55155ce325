# Prometheus alerting rules for Orrery. After a change, run `promtool test rules alerts.test.yml`.
#
# Every node reports on its members and its ring. Rules over such metrics take the `cluster` label from
# orrery_node_info and aggregate by it, so one fault raises one alert whatever the cluster's size.

groups:
  - name: orrery-availability
    rules:
      - alert: OrreryNoTargets
        expr: absent(up{job="orrery"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Prometheus has no Orrery node to scrape.
          description: No other Orrery alert can fire. Check the service discovery, and that the job is named orrery.

      - alert: OrreryNodeDown
        expr: up{job="orrery"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Prometheus cannot scrape {{ $labels.instance }}.
          description: The process is down or cut off, or it rejects the scrape's TLS settings or login.

      # An eviction ends this alert. Keep `for` plus the scrape and evaluation intervals below --evict-after.
      - alert: OrreryMemberUnreachable
        expr: |
          count by (job, cluster, member) (
            (orrery_member_up == 0) * on (job, instance) group_left (cluster) orrery_node_info
          )
        for: 15s
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.member }} is unreachable from {{ $value }} of its peers.
          description: Restart it, or check the network between the peer ports. If it is permanently lost, evict it.

      # A member that was last seen down, and is no longer in the ring. One that leaves is last seen up.
      - alert: OrreryMemberEvicted
        expr: |
          count by (job, cluster, member) (
            (last_over_time(orrery_member_up[1h]) == 0 unless orrery_member_up)
            * on (job, instance) group_left (cluster) orrery_node_info
          )
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.member }} was evicted in the last hour.
          description: The other members now hold its data. Unless `orrery ring` shows that it has rejoined, add a node.

      - alert: OrreryNodeUnhealthy
        expr: orrery_health{condition!~"ok|loading"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot serve requests: {{ $labels.condition }}."
          description: Send clients to other nodes. The node's log and `orrery status` give the cause.

      - alert: OrreryNodeNotReady
        expr: orrery_ready == 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready."
          description: Its /readyz gives the reason. Do not restart another node until this one is ready.

      - alert: OrrerySlotsUnavailable
        expr: |
          max by (job, cluster) (
            orrery_slots_unavailable * on (job, instance) group_left (cluster) orrery_node_info
          ) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} slots have too few reachable replicas."
          description: Requests for their keys fail at the default levels. Restart the members that are down.

  - name: orrery-requests
    rules:
      # Errors that a client causes, such as ERR and NOPERM, do not count.
      - alert: OrreryHighErrorRate
        expr: |
          sum by (job, instance) (
            rate(orrery_commands_total{outcome=~"timeout|partial|unavailable|oom|busy|clock|paused|stale"}[5m])
          )
          / sum by (job, instance) (rate(orrery_commands_total[5m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the commands at {{ $labels.instance }} fail."
          description: The outcome label of orrery_commands_total gives the error codes.

      - alert: OrreryHighLatency
        expr: |
          histogram_quantile(0.99,
            sum by (job, instance, le) (rate(orrery_command_duration_seconds_bucket{level!="none"}[5m]))
          ) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The p99 latency of reads and writes at {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          description: Look for a slow disk, a slow replica or overload. SLOWLOG GET lists the commands.

  - name: orrery-storage
    rules:
      - alert: OrrerySlowFsync
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (rate(orrery_fsync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The p99 fsync latency at {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          description: The disk is overloaded or failing, which delays the writes that wait for it.

      - alert: OrreryMemoryNearLimit
        expr: orrery_memory_dataset_bytes / (orrery_memory_limit_bytes > 0) > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit."
          description: Above the limit, writes of its keys fail with OOM. Raise --max-memory, or add nodes.

      - alert: OrreryHintsPending
        expr: orrery_hints_pending > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value }} hints for other replicas."
          description: A replica is down or too slow, so recent writes have fewer copies than they should.

      - alert: OrreryReplicaLagging
        expr: orrery_anti_entropy_records_behind > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is missing at least {{ $value }} records."
          description: Anti-entropy is not catching up, and reads at ONE may be stale. Check the node's disk and links.

      # A tombstone stays for --gc-grace, one day by default. Keep `for` above that.
      - alert: OrreryTombstonesAccumulating
        expr: |
          orrery_tombstones > 100000 and orrery_tombstones > orrery_keys
          unless on (job, instance) rate(orrery_protocol_events_total{event="tombstones_collected"}[1h]) > 0
        for: 26h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value | humanize }} tombstones and purges none."
          description: A purge needs every replica. Look for a member that is down, and check --gc-grace.

  - name: orrery-operations
    rules:
      - alert: OrreryClockSkew
        expr: |
          max by (job, cluster, member) (
            (abs(orrery_clock_offset_seconds) > on (job, instance) group_left () orrery_clock_offset_limit_seconds / 2)
            * on (job, instance) group_left (cluster) orrery_node_info
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The clock of member {{ $labels.member }} is {{ $value | humanizeDuration }} from the median.
          description: That is over half of the offset at which its writes fail with CLOCK. Check its time service.

      - alert: OrreryRingChangeStuck
        expr: |
          count by (job, cluster) (
            (
              orrery_ring_change_in_progress == 1
              and changes(orrery_ring_change_slots_remaining[5m]) == 0
              and changes(orrery_ring_epoch[5m]) == 0
            ) * on (job, instance) group_left (cluster) orrery_node_info
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A membership change is making no progress.
          description: The status page shows which members still have slots to pull. `orrery cancel` reverts the change.

      - alert: OrreryRingChangeBlocked
        expr: |
          count by (job, cluster) (
            (orrery_ring_change_blocked == 1) * on (job, instance) group_left (cluster) orrery_node_info
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Members that are down, or a joiner's clock, block membership changes.
          description: "`orrery ring` names them, and the command that resolves it."

      # Only clusters that use zones have the metric.
      - alert: OrreryZoneLossNotSurvived
        expr: |
          count by (job, cluster) (
            (orrery_survives_zone_loss == 0) * on (job, instance) group_left (cluster) orrery_node_info
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The loss of one zone would leave slots without a quorum, or the members without a majority.
          description: "`orrery ring` names the zones. Add members in other zones until each has less than half, or assign zones with `orrery rebalance`."

      - alert: OrreryCertificateExpiring
        expr: |
          orrery_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          or orrery_ca_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A certificate or CA of {{ $labels.instance }} has {{ $value | humanizeDuration }} left.
          description: Once it expires, clients and peers cannot connect. INFO security shows which. Replace its files.

      - alert: OrreryReloadFailed
        expr: orrery_reload_failed == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} failed to reload its users or certificates."
          description: It still uses the previous ones. Correct the file that reload_error in INFO names, and send SIGHUP.
