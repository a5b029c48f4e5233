groups:
  - name: quorate
    rules:
      - alert: QuoratePeerDown
        expr: up{job="quorate"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Prometheus cannot scrape the peer.
          description: Check that the peer runs, and that Prometheus has its token.

      - alert: QuorateNoLeader
        expr: quorate_group_has_leader == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The group is unavailable to this peer.
          description: Run `quorate status`.

      - alert: QuorateVoterDown
        expr: quorate_group_connected_voters < quorate_group_voters
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A voter is down.
          description: Start the voter, or remove it with `quorate member remove`.

      - alert: QuorateGroupWeakened
        expr: |
          max by (job, group) (
            quorate_group_problems{kind="removed_voter"} or quorate_group_problems{kind="dominant_zone"}
          ) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The group has removed voters without a successor, or depends on one zone.
          description: "`quorate status` names them."

      - alert: QuorateSplitBrain
        expr: quorate_group_conflicts > 0
        labels: { severity: critical }
        annotations:
          summary: The group has two histories.
          description: See "Disaster recovery" in the book.

      - alert: QuorateDiskFull
        expr: quorate_group_disk_full == 1
        labels: { severity: critical }
        annotations:
          summary: The peer accepts no entries.
          description: Free space on its volume.

      - alert: QuorateQuotaNearlyFull
        expr: quorate_group_quota_warning == 1
        labels: { severity: warning }
        annotations:
          summary: The state has reached 80 % of its limit.
          description: Delete keys, or add memory.

      - alert: QuorateStatesDiffer
        expr: quorate_group_digest_mismatches > 0
        labels: { severity: critical }
        annotations:
          summary: Members have different states.
          description: "`quorate status` names them."

      - alert: QuorateLeaderUnstable
        expr: increase(quorate_group_leader_changes_total[15m]) > 6
        labels: { severity: warning }
        annotations:
          summary: The leader changes often.
          description: The network or a disk is slow. Consider `--profile wan`.

      - alert: QuorateFollowerBehind
        expr: quorate_group_follower_lag_entries > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Member {{ $labels.peer }} cannot keep up.
          description: Check its disk and its link. Only the leader reports this.

      - alert: QuorateMemberStuck
        expr: quorate_group_stuck_members > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A member answers, but does not keep up with the log.
          description: Run `quorate members` to see the member and the cause.

      - alert: QuorateCheckpointFailing
        expr: increase(quorate_checkpoint_failures_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: The log cannot be compacted.
          description: "`quorate status` has the error."

      - alert: QuorateBackupFailing
        expr: quorate_backup_failing == 1 or quorate_backup_lag_seconds > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The backup is behind or damaged.
          description: "`quorate status` has the cause."

      - alert: QuorateBackupMissing
        expr: |
          group by (job, group) (last_over_time(quorate_backup_writer[1d]))
            unless on (job, group) quorate_backup_writer
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: No peer backs up the group, although one did in the last day.
          description: Start a peer with `--backup`.

      - alert: QuorateDiskLow
        expr: quorate_disk_free_bytes < quorate_disk_size_bytes / 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Less than a tenth of the data directory's volume is free.
          description: Enlarge the volume. A peer with a full one accepts no entries.

      - alert: QuorateMemoryPressure
        expr: quantile_over_time(0.5, quorate_memory_pressure[10m]) >= 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The peer interrupts work to stay within its memory.
          description: Raise its memory limit. `quorate status` shows what uses the memory.

      - alert: QuorateAuditLogFailing
        expr: quorate_audit_failing == 1 or increase(quorate_audit_dropped_lines_total[15m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The audit log cannot be written, or has lost lines.
          description: Check its volume or its reader. The peer's log has the cause.

      - alert: QuorateWritesSlow
        expr: histogram_quantile(0.99, rate(quorate_group_commit_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The p99 latency of writes is above 0.5 s.
          description: Check the voters' disks and links.

      - alert: QuorateScheduleLate
        expr: |
          max by (job, group) (
            quorate_group_problems{kind="late_schedule"} or quorate_group_problems{kind="no_agreed_time"}
          ) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A schedule is late, or the voters' clocks disagree.
          description: "`quorate status` has the cause."

      - alert: QuorateJobsFailed
        expr: |
          max by (job, group) (
            quorate_group_problems{kind="failed_jobs"} or quorate_group_problems{kind="crashing_closure"}
          ) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Jobs have failed, or a closure ends its processes.
          description: "`quorate job list` has the errors."

      - alert: QuorateProcedureStarving
        expr: max by (job, group) (quorate_group_problems{kind="starving_procedure"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Calls run out of time because of other writers.
          description: "`quorate status` names the procedure and the collection."
