# Cases for `promtool test rules`: each alert is silent at first, and then fires. A series has one
# value per minute, and `1x9` is ten ones.

rule_files: [alerts.yaml]

tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="quorate"}', values: 1x9 0x9 }
      - { series: 'up{job="other"}', values: 0x19 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuoratePeerDown", alertstate="firing"})
        eval_time: 11m
      - expr: count(ALERTS{alertname="QuoratePeerDown", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: quorate_group_has_leader, values: 1x9 0x9 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateNoLeader", alertstate="firing"})
        eval_time: 10m
      - expr: count(ALERTS{alertname="QuorateNoLeader", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: quorate_group_voters, values: 3x19 }
      - { series: quorate_group_connected_voters, values: 3x9 2x9 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateVoterDown", alertstate="firing"})
        eval_time: 14m
      - expr: count(ALERTS{alertname="QuorateVoterDown", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: quorate_group_conflicts, values: 0x9 1 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateSplitBrain", alertstate="firing"})
        eval_time: 9m
      - expr: count(ALERTS{alertname="QuorateSplitBrain", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: quorate_group_disk_full, values: 0x9 1 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateDiskFull", alertstate="firing"})
        eval_time: 9m
      - expr: count(ALERTS{alertname="QuorateDiskFull", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: quorate_group_quota_warning, values: 0x9 1 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateQuotaNearlyFull", alertstate="firing"})
        eval_time: 9m
      - expr: count(ALERTS{alertname="QuorateQuotaNearlyFull", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: quorate_group_digest_mismatches, values: 0x9 2 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateStatesDiffer", alertstate="firing"})
        eval_time: 9m
      - expr: count(ALERTS{alertname="QuorateStatesDiffer", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: quorate_group_leader_changes_total, values: 1x19 3+2x9 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateLeaderUnstable", alertstate="firing"})
        eval_time: 21m
      - expr: count(ALERTS{alertname="QuorateLeaderUnstable", alertstate="firing"})
        eval_time: 23m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: quorate_group_follower_lag_entries, values: 10000x9 10001x9 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateFollowerBehind", alertstate="firing"})
        eval_time: 14m
      - expr: count(ALERTS{alertname="QuorateFollowerBehind", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: quorate_group_stuck_members, values: 0x9 1x9 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateMemberStuck", alertstate="firing"})
        eval_time: 14m
      - expr: count(ALERTS{alertname="QuorateMemberStuck", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: quorate_checkpoint_failures_total, values: 0x9 1 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateCheckpointFailing", alertstate="firing"})
        eval_time: 9m
      - expr: count(ALERTS{alertname="QuorateCheckpointFailing", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'quorate_backup_failing{instance="a"}', values: 0x9 1x9 }
      - { series: 'quorate_backup_lag_seconds{instance="b"}', values: 60x9 61x9 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateBackupFailing", alertstate="firing"})
        eval_time: 14m
      - expr: count(ALERTS{alertname="QuorateBackupFailing", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ value: 2 }]

  - interval: 1m
    input_series:
      - { series: 'quorate_backup_writer{group="kv", instance="a"}', values: 1x4 stale }
      - { series: 'quorate_backup_writer{group="kv", instance="b"}', values: 0x4 1x4 stale }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateBackupMissing", alertstate="firing"})
        eval_time: 14m
      - expr: count(ALERTS{alertname="QuorateBackupMissing", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'quorate_group_commit_seconds_bucket{le="0.5"}', values: 0+100x9 900x19 }
      - { series: 'quorate_group_commit_seconds_bucket{le="1.0"}', values: 0+100x29 }
      - { series: 'quorate_group_commit_seconds_bucket{le="+Inf"}', values: 0+100x29 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateWritesSlow", alertstate="firing"})
        eval_time: 19m
      - expr: count(ALERTS{alertname="QuorateWritesSlow", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'quorate_audit_failing{instance="a"}', values: 0x9 1x9 }
      - { series: 'quorate_audit_dropped_lines_total{instance="b"}', values: 0x9 7x9 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateAuditLogFailing", alertstate="firing"})
        eval_time: 10m
      - expr: count(ALERTS{alertname="QuorateAuditLogFailing", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{ value: 2 }]

  - interval: 1m
    input_series:
      - { series: quorate_disk_free_bytes, values: 10x9 9x19 }
      - { series: quorate_disk_size_bytes, values: 100x29 }
      - { series: quorate_memory_pressure, values: 0x4 2 0x3 1x6 0 2x11 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateDiskLow", alertstate="firing"})
        eval_time: 14m
      - expr: count(ALERTS{alertname="QuorateDiskLow", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ value: 1 }]
      - expr: count(ALERTS{alertname="QuorateMemoryPressure", alertstate="firing"})
        eval_time: 15m
      - expr: count(ALERTS{alertname="QuorateMemoryPressure", alertstate="firing"})
        eval_time: 22m
        exp_samples: [{ value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'quorate_group_problems{kind="late_schedule"}', values: 0x4 1x9 }
      - { series: 'quorate_group_problems{kind="failed_jobs"}', values: 0x4 1x9 }
      - { series: 'quorate_group_problems{kind="starving_procedure"}', values: 0x4 1x9 }
      - { series: 'quorate_group_problems{kind="removed_voter"}', values: 0x4 1x9 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="QuorateGroupWeakened", alertstate="firing"})
        eval_time: 9m
      - expr: count(ALERTS{alertname="QuorateGroupWeakened", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ value: 1 }]
      - expr: count(ALERTS{alertname="QuorateScheduleLate", alertstate="firing"})
        eval_time: 9m
      - expr: count(ALERTS{alertname="QuorateScheduleLate", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ value: 1 }]
      - expr: count(ALERTS{alertname="QuorateJobsFailed", alertstate="firing"})
        eval_time: 9m
      - expr: count(ALERTS{alertname="QuorateJobsFailed", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ value: 1 }]
      - expr: count(ALERTS{alertname="QuorateProcedureStarving", alertstate="firing"})
        eval_time: 9m
      - expr: count(ALERTS{alertname="QuorateProcedureStarving", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ value: 1 }]
