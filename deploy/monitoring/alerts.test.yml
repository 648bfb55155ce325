# Tests of alerts.yml: `promtool test rules alerts.test.yml`.
#
# In each test, node a has the fault and node b just misses it. A test lists all firing alerts twice: shortly before
# the rule's `for` has passed, and after.

rule_files:
  - alerts.yml

evaluation_interval: 1m

tests:
  - name: the only target disappears
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x9 stale }
    promql_expr_test:
      - expr: &firing sum without (alertstate, severity, job) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples: [{ labels: '{alertname="OrreryNoTargets"}', value: 1 }]

  - name: a stays down, b misses one scrape
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1 0x9 }
      - { series: 'up{job="orrery", instance="b"}', values: 1 0 1x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="OrreryNodeDown", instance="a"}', value: 1 }]

  - name: two nodes that lose one member raise one alert
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="a", cluster="x", node="n1"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="b", cluster="y", node="n1"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="c", cluster="x", node="n3"}', values: 1x60 }
      - { series: 'orrery_member_up{job="orrery", instance="a", member="n2"}', values: 1 0x9 }
      - { series: 'orrery_member_up{job="orrery", instance="c", member="n2"}', values: 1 0x9 }
      - { series: 'orrery_member_up{job="orrery", instance="b", member="n2"}', values: 1 0 1x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="OrreryMemberUnreachable", cluster="x", member="n2"}', value: 1 }]

  - name: n2 is evicted, n3 leaves after an outage, and b stops reporting while n4 is down
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x70 }
      - { series: 'orrery_node_info{job="orrery", instance="a", cluster="x", node="n1"}', values: 1x70 }
      - { series: 'orrery_node_info{job="orrery", instance="b", cluster="y", node="n1"}', values: 1 1 stale }
      - { series: 'orrery_member_up{job="orrery", instance="a", member="n2"}', values: 1 0 stale }
      - { series: 'orrery_member_up{job="orrery", instance="a", member="n3"}', values: 0 1 stale }
      - { series: 'orrery_member_up{job="orrery", instance="b", member="n4"}', values: 1 0 stale }
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="OrreryMemberEvicted", cluster="x", member="n2"}', value: 1 }]
      - expr: *firing
        eval_time: 62m
        exp_samples: []

  - name: a has a hung disk, b is loading
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_health{job="orrery", instance="a", condition="ok"}', values: 1 0x9 }
      - { series: 'orrery_health{job="orrery", instance="a", condition="disk_stalled"}', values: 0 1x9 }
      - { series: 'orrery_health{job="orrery", instance="b", condition="loading"}', values: 1x9 }
      - { series: 'orrery_health{job="orrery", instance="b", condition="paused"}', values: 0x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="OrreryNodeUnhealthy", instance="a", condition="disk_stalled"}', value: 1 }]

  - name: a never becomes ready, b does after 25 minutes
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_ready{job="orrery", instance="a"}', values: 0x60 }
      - { series: 'orrery_ready{job="orrery", instance="b"}', values: 0x24 1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 29m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="OrreryNodeNotReady", instance="a"}', value: 1 }]

  - name: slots lose their quorum
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="a", cluster="x", node="n1"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="b", cluster="y", node="n1"}', values: 1x60 }
      - { series: 'orrery_slots_unavailable{job="orrery", instance="a"}', values: 0 4096x9 }
      - { series: 'orrery_slots_unavailable{job="orrery", instance="b"}', values: 0x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="OrrerySlotsUnavailable", cluster="x"}', value: 1 }]

  - name: 2% time out at a, 0.5% at b, whose clients also send bad commands
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_commands_total{job="orrery", instance="a", outcome="ok"}', values: 0+980x60 }
      - { series: 'orrery_commands_total{job="orrery", instance="a", outcome="timeout"}', values: 0+20x60 }
      - { series: 'orrery_commands_total{job="orrery", instance="b", outcome="ok"}', values: 0+895x60 }
      - { series: 'orrery_commands_total{job="orrery", instance="b", outcome="timeout"}', values: 0+5x60 }
      - { series: 'orrery_commands_total{job="orrery", instance="b", outcome="err"}', values: 0+100x60 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="OrreryHighErrorRate", instance="a"}', value: 1 }]

  - name: 2% of the requests are slow at a, and 0.5% and all administrative commands at b
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_command_duration_seconds_bucket{job="orrery", instance="a", level="quorum", le="0.25"}', values: 0+980x60 }
      - { series: 'orrery_command_duration_seconds_bucket{job="orrery", instance="a", level="quorum", le="1"}', values: 0+1000x60 }
      - { series: 'orrery_command_duration_seconds_bucket{job="orrery", instance="a", level="quorum", le="+Inf"}', values: 0+1000x60 }
      - { series: 'orrery_command_duration_seconds_bucket{job="orrery", instance="b", level="quorum", le="0.25"}', values: 0+995x60 }
      - { series: 'orrery_command_duration_seconds_bucket{job="orrery", instance="b", level="quorum", le="1"}', values: 0+1000x60 }
      - { series: 'orrery_command_duration_seconds_bucket{job="orrery", instance="b", level="quorum", le="+Inf"}', values: 0+1000x60 }
      - { series: 'orrery_command_duration_seconds_bucket{job="orrery", instance="b", level="none", le="0.25"}', values: 0+0x60 }
      - { series: 'orrery_command_duration_seconds_bucket{job="orrery", instance="b", level="none", le="1"}', values: 0+1000x60 }
      - { series: 'orrery_command_duration_seconds_bucket{job="orrery", instance="b", level="none", le="+Inf"}', values: 0+1000x60 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples: [{ labels: '{alertname="OrreryHighLatency", instance="a"}', value: 1 }]

  - name: 2% of the fsyncs are slow at a, 0.5% at b
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_fsync_duration_seconds_bucket{job="orrery", instance="a", le="0.1"}', values: 0+980x60 }
      - { series: 'orrery_fsync_duration_seconds_bucket{job="orrery", instance="a", le="1"}', values: 0+1000x60 }
      - { series: 'orrery_fsync_duration_seconds_bucket{job="orrery", instance="a", le="+Inf"}', values: 0+1000x60 }
      - { series: 'orrery_fsync_duration_seconds_bucket{job="orrery", instance="b", le="0.1"}', values: 0+995x60 }
      - { series: 'orrery_fsync_duration_seconds_bucket{job="orrery", instance="b", le="1"}', values: 0+1000x60 }
      - { series: 'orrery_fsync_duration_seconds_bucket{job="orrery", instance="b", le="+Inf"}', values: 0+1000x60 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples: [{ labels: '{alertname="OrrerySlowFsync", instance="a"}', value: 1 }]

  - name: a is at 91% of its limit, b at 89%, and c has no limit
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_memory_dataset_bytes{job="orrery", instance="a"}', values: 91x9 }
      - { series: 'orrery_memory_limit_bytes{job="orrery", instance="a"}', values: 100x9 }
      - { series: 'orrery_memory_dataset_bytes{job="orrery", instance="b"}', values: 89x9 }
      - { series: 'orrery_memory_limit_bytes{job="orrery", instance="b"}', values: 100x9 }
      - { series: 'orrery_memory_dataset_bytes{job="orrery", instance="c"}', values: 91x9 }
      - { series: 'orrery_memory_limit_bytes{job="orrery", instance="c"}', values: 0x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="OrreryMemoryNearLimit", instance="a"}', value: 1 }]

  - name: a keeps its hints, b delivers them
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_hints_pending{job="orrery", instance="a"}', values: 7x60 }
      - { series: 'orrery_hints_pending{job="orrery", instance="b"}', values: 7x20 0 7x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 29m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="OrreryHintsPending", instance="a"}', value: 1 }]

  - name: a stays behind, b catches up
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_anti_entropy_records_behind{job="orrery", instance="a"}', values: 7x60 }
      - { series: 'orrery_anti_entropy_records_behind{job="orrery", instance="b"}', values: 700-100x7 0x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples: [{ labels: '{alertname="OrreryReplicaLagging", instance="a"}', value: 1 }]

  - name: a purges no tombstones, b does, c has more keys than tombstones, and d has few
    interval: 4m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x400 }
      - { series: 'orrery_tombstones{job="orrery", instance="a"}', values: 200000x400 }
      - { series: 'orrery_keys{job="orrery", instance="a"}', values: 1000x400 }
      - { series: 'orrery_protocol_events_total{job="orrery", instance="a", event="tombstones_collected"}', values: 5x400 }
      - { series: 'orrery_tombstones{job="orrery", instance="b"}', values: 200000x400 }
      - { series: 'orrery_keys{job="orrery", instance="b"}', values: 1000x400 }
      - { series: 'orrery_protocol_events_total{job="orrery", instance="b", event="tombstones_collected"}', values: 5+1x400 }
      - { series: 'orrery_tombstones{job="orrery", instance="c"}', values: 200000x400 }
      - { series: 'orrery_keys{job="orrery", instance="c"}', values: 300000x400 }
      - { series: 'orrery_tombstones{job="orrery", instance="d"}', values: 90000x400 }
      - { series: 'orrery_keys{job="orrery", instance="d"}', values: 1000x400 }
    promql_expr_test:
      - expr: *firing
        eval_time: 25h
        exp_samples: []
      - expr: *firing
        eval_time: 26h
        exp_samples: [{ labels: '{alertname="OrreryTombstonesAccumulating", instance="a"}', value: 1 }]

  - name: a clock is behind by 60% of the limit at a, and ahead by 40% at b
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="a", cluster="x", node="n1"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="b", cluster="y", node="n1"}', values: 1x60 }
      - { series: 'orrery_clock_offset_seconds{job="orrery", instance="a", member="n2"}', values: -0.3x9 }
      - { series: 'orrery_clock_offset_seconds{job="orrery", instance="a", member="n1"}', values: 0x9 }
      - { series: 'orrery_clock_offset_limit_seconds{job="orrery", instance="a"}', values: 0.5x9 }
      - { series: 'orrery_clock_offset_seconds{job="orrery", instance="b", member="n2"}', values: 0.4x9 }
      - { series: 'orrery_clock_offset_limit_seconds{job="orrery", instance="b"}', values: 1x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="OrreryClockSkew", cluster="x", member="n2"}', value: 1 }]

  - name: a change stands still at a, advances at b, and is absent at c
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="a", cluster="x", node="n1"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="b", cluster="y", node="n1"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="c", cluster="z", node="n1"}', values: 1x60 }
      - { series: 'orrery_ring_change_in_progress{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_ring_change_slots_remaining{job="orrery", instance="a"}', values: 900x60 }
      - { series: 'orrery_ring_epoch{job="orrery", instance="a"}', values: 2x60 }
      - { series: 'orrery_ring_change_in_progress{job="orrery", instance="b"}', values: 1x60 }
      - { series: 'orrery_ring_change_slots_remaining{job="orrery", instance="b"}', values: 900-1x60 }
      - { series: 'orrery_ring_epoch{job="orrery", instance="b"}', values: 2x60 }
      - { series: 'orrery_ring_change_in_progress{job="orrery", instance="c"}', values: 0x60 }
      - { series: 'orrery_ring_change_slots_remaining{job="orrery", instance="c"}', values: 0x60 }
      - { series: 'orrery_ring_epoch{job="orrery", instance="c"}', values: 2x60 }
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="OrreryRingChangeStuck", cluster="x"}', value: 1 }]

  - name: a stays blocked, b for three minutes
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="a", cluster="x", node="n1"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="b", cluster="y", node="n1"}', values: 1x60 }
      - { series: 'orrery_ring_change_blocked{job="orrery", instance="a"}', values: 1x9 }
      - { series: 'orrery_ring_change_blocked{job="orrery", instance="b"}', values: 1x3 0x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="OrreryRingChangeBlocked", cluster="x"}', value: 1 }]

  - name: the certificate of a has 13 days left, that of b 15
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_certificate_expiry_timestamp_seconds{job="orrery", instance="a"}', values: 1123200x9 }
      - { series: 'orrery_certificate_expiry_timestamp_seconds{job="orrery", instance="b"}', values: 1296000x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="OrreryCertificateExpiring", instance="a"}', value: 1 }]

  - name: a reload fails at both, and b is corrected
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_reload_failed{job="orrery", instance="a"}', values: 1x9 }
      - { series: 'orrery_reload_failed{job="orrery", instance="b"}', values: 1x3 0x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="OrreryReloadFailed", instance="a"}', value: 1 }]

  - name: one cluster stays in two zones, and the other gets its third in time
    interval: 1m
    input_series:
      - { series: 'up{job="orrery", instance="a"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="a", cluster="x", node="n1"}', values: 1x60 }
      - { series: 'orrery_node_info{job="orrery", instance="b", cluster="y", node="n1"}', values: 1x60 }
      - { series: 'orrery_survives_zone_loss{job="orrery", instance="a"}', values: 0x20 }
      - { series: 'orrery_survives_zone_loss{job="orrery", instance="b"}', values: 0x13 1x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples: [{ labels: '{alertname="OrreryZoneLossNotSurvived", cluster="x"}', value: 1 }]
