# promtool test rules etc/prometheus/holdfast.rules.test.yaml
#
# Each test asks which alerts fire at a moment, of all there are. Time begins at 0, so what happened before has a
# negative time; 0 means "never", as on the agent's page.

rule_files: [holdfast.rules.yaml]
evaluation_interval: 1m

tests:
  - name: nothing fires while all is well, nor when agent and etcd are started anew
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="cp1:9979"}', values: 1x30 0x1 1x210}
      - {series: 'up{job="etcd", instance="cp1:2381"}', values: 1x30 0x1 1x210}
      - {series: 'up{job="etcd", instance="cp2:2381"}', values: 1x240}
      - {series: 'up{job="etcd", instance="cp3:2381"}', values: 1x240}
      # A snapshot an hour, and each is 59 minutes old when the next one comes.
      - {series: 'holdfast_recovery_point_timestamp_seconds{job="holdfast", instance="cp1:9979"}', values: -1800x29 stale stale 1920x59 5520x59 9120x59 12720x59}
      - {series: 'holdfast_recovery_point_age_seconds{job="holdfast", instance="cp1:9979"}', values: 1800+60x29 stale stale 0+60x59 0+60x59 0+60x59 0+60x59}
      - {series: 'holdfast_failures_in_a_row{job="holdfast", instance="cp1:9979"}', values: 0x29 stale stale 0x210}
      - {series: 'holdfast_store_reachable{job="holdfast", instance="cp1:9979"}', values: 1x29 stale stale 1x210}
      - {series: 'holdfast_key_service_reachable{job="holdfast", instance="cp1:9979"}', values: 1x29 stale stale 1x210}
      - {series: 'holdfast_recovery_only_seeds{job="holdfast", instance="cp1:9979"}', values: 0x29 stale stale 0x210}
      - {series: 'holdfast_recovery_only_chains{job="holdfast", instance="cp1:9979"}', values: 0x29 stale stale 0x210}
      - {series: 'holdfast_alarms{job="holdfast", instance="cp1:9979"}', values: 0x29 stale stale 0x210}
      - {series: 'holdfast_damaged_objects{job="holdfast", instance="cp1:9979"}', values: 0x29 stale stale 0x210}
      - {series: 'holdfast_broken_snapshots{job="holdfast", instance="cp1:9979"}', values: 0x29 stale stale 0x210}
      - {series: 'holdfast_drill_passed{job="holdfast", instance="cp1:9979"}', values: 1x29 stale stale 1x210}
      - {series: 'holdfast_proven_timestamp_seconds{job="holdfast", instance="cp1:9979"}', values: -86400x29 stale stale -86400x210}
      - {series: 'holdfast_jobs_failed_total{job="holdfast", instance="cp1:9979", exported_job="prune", kind="store"}', values: 1x29 stale stale 1x210}
      - {series: 'holdfast_jobs_completed_total{job="holdfast", instance="cp1:9979", exported_job="prune"}', values: 7x29 stale stale 1x210}
      - {series: 'holdfast_certificate_expiry_seconds{job="holdfast", instance="cp1:9979", file="/pki/client.crt"}', values: 8000000x29 stale stale 8000000x210}
      - {series: 'etcd_server_has_leader{job="etcd", instance="cp1:2381"}', values: 1x29 stale stale 0x1 1x210}
      # Three elections, as when each machine is started anew.
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd", instance="cp1:2381"}', values: 8x29 stale stale 1x10 2x210}
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd", instance="cp2:2381"}', values: 8x29 9x10 10x10 11x210}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="cp1:2381"}', values: 2000x240}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="cp1:2381"}', values: 1500x240}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="cp1:2381"}', values: 100x240}
      # No quota: upstream shows a negative one.
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="cp2:2381"}', values: -1x240}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="cp2:2381"}', values: 9000000000x240}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="cp2:2381"}', values: 8000000000x240}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="cp1:2381", le="0.008"}', values: 0+100x240}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="cp1:2381", le="+Inf"}', values: 0+100x240}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", instance="cp1:2381", le="0.016"}', values: 0+100x240}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", instance="cp1:2381", le="+Inf"}', values: 0+100x240}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 45m}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 90m}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4h}
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[4h])', eval_time: 4h}

  - name: an agent that has just been installed knows nothing yet, and nothing fires
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="cp1:9979"}', values: 1x240}
      - {series: 'holdfast_failures_in_a_row{job="holdfast", instance="cp1:9979"}', values: 0x240}
      - {series: 'holdfast_alarms{job="holdfast", instance="cp1:9979"}', values: 0x240}
      - {series: 'holdfast_drill_passed{job="holdfast", instance="cp1:9979"}', values: -1x240}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[4h])', eval_time: 4h}

  - name: an agent that stays away, and one that comes back
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="cp1:9979"}', values: 1x9 0x300}
      - {series: 'up{job="holdfast", instance="cp2:9979"}', values: 1x9 0x5 1x300}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 19m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 21m
        exp_samples:
          - {labels: 'ALERTS{alertstate="firing", alertname="HoldfastAgentDown", severity="warning", job="holdfast", instance="cp1:9979"}', value: 1}
      - expr: sum by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="HoldfastAgentDown", severity="warning"}', value: 1}
          - {labels: '{alertname="HoldfastAgentDown", severity="critical"}', value: 1}

  - name: the log in one store stands still, and later no agent writes it
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="cp1:9979"}', values: 1x90}
      - {series: 'holdfast_log_active{job="holdfast", instance="cp1:9979"}', values: 1x39 0x50}
      - {series: 'holdfast_log_active{job="holdfast", instance="cp2:9979"}', values: 0x90}
      - {series: 'holdfast_store_recovery_point_timestamp_seconds{job="holdfast", instance="cp1:9979", store="s3://a"}', values: 0+60x39}
      - {series: 'holdfast_store_recovery_point_timestamp_seconds{job="holdfast", instance="cp1:9979", store="s3://b"}', values: 60x90}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - expr: sum by (alertname, store) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="HoldfastLogBehind", store="s3://b"}', value: 1}
      - expr: sum by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 55m
        exp_samples:
          - {labels: '{alertname="HoldfastLogHasNoWriter"}', value: 1}

  - name: the locks of one store are not extended, and later they are
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x180}
      - series: 'holdfast_object_lock_overdue_timestamp_seconds{instance="a", store="s3://well"}'
        values: 3600+60x180
      - series: 'holdfast_object_lock_overdue_timestamp_seconds{instance="a", store="s3://late"}'
        values: 3600x119 20000x60
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 70m}
      - expr: sum by (alertname, store) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="HoldfastObjectLockOverdue", store="s3://late"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 121m}

  - name: locks become overdue long after the agent has gone
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x1500}
      - series: 'holdfast_object_lock_overdue_timestamp_seconds{instance="b", store="s3://a"}'
        values: 86400x10 stale
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 23h}
      - expr: sum by (alertname, store) (ALERTS{alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="HoldfastObjectLockOverdue", store="s3://a"}', value: 1}

  - name: another agent has taken over the locks
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x180}
      - series: 'holdfast_object_lock_overdue_timestamp_seconds{instance="b", store="s3://a"}'
        values: 3600x10 stale
      - series: 'holdfast_object_lock_overdue_timestamp_seconds{instance="a", store="s3://a"}'
        values: _x11 4260+60x60 stale
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 70m}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 120m}
      - expr: sum by (alertname, store) (ALERTS{alertstate="firing"})
        eval_time: 150m
        exp_samples:
          - {labels: '{alertname="HoldfastObjectLockOverdue", store="s3://a"}', value: 1}

  - name: an object has no lock; neither an earlier agent nor a restart hides that
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x90}
      - series: 'holdfast_object_lock_overdue_timestamp_seconds{instance="b", store="s3://a"}'
        values: 86400x10 stale
      - series: 'holdfast_object_lock_overdue_timestamp_seconds{instance="a", store="s3://a"}'
        values: _x11 0x40 stale _x4 0x40
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - expr: sum by (alertname, store) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="HoldfastObjectLockOverdue", store="s3://a"}', value: 1}
      - expr: sum by (alertname, store) (ALERTS{alertstate="firing"})
        eval_time: 55m
        exp_samples:
          - {labels: '{alertname="HoldfastObjectLockOverdue", store="s3://a"}', value: 1}
    alert_rule_test:
      - alertname: HoldfastObjectLockOverdue
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, store: "s3://a"}
            exp_annotations:
              summary: A backup in s3://a has no object lock
              description: >-
                A file that a kept snapshot needs has no lock. Without a lock, whoever has the agent's credentials can
                destroy backups. `holdfast status` shows the weakest lock. Check that an agent runs; its /healthz says
                why it cannot extend the locks. If you have given up this storage or its locks, silence this alert for
                30 days. See docs/guide/object-lock.md in /usr/share/doc/holdfast.

  - name: Prometheus scrapes no agent
    interval: 1m
    input_series:
      - {series: 'up{job="node", instance="cp1:9100"}', values: 1x60}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - {labels: 'ALERTS{alertstate="firing", alertname="HoldfastAgentUnknown", severity="warning"}', value: 1}

  - name: backups stop, and a restart of the agent ends no alert
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="cp1:9979"}', values: 1x159 0x3 1x337}
      - {series: 'holdfast_recovery_point_timestamp_seconds{job="holdfast", instance="cp1:9979"}', values: 60x159 stale stale stale 60x237 23900x100}
    alert_rule_test:
      - alertname: HoldfastBackupTooOld
        eval_time: 140m
      - alertname: HoldfastBackupTooOld
        eval_time: 150m
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast, instance: 'cp1:9979'}
            exp_annotations:
              summary: The newest backup of etcd is 2h 29m 0s old (cp1:9979)
              description: >-
                The newest backup that the agent cp1:9979 knows was taken 2h 29m 0s ago. After a disaster everything
                written since would be lost. `curl http://cp1:9979/healthz` says why. When the cause is removed, run
                `holdfast backup` on that machine: it takes a backup at once.
                See docs/reference/messages.md in /usr/share/doc/holdfast.
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="HoldfastBackupTooOld", alertstate="firing"}[30m])
        eval_time: 3h
        exp_samples:
          - {labels: '{alertstate="firing", alertname="HoldfastBackupTooOld", severity="warning", job="holdfast", instance="cp1:9979"}', value: 31}
      - expr: sum by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 370m
        exp_samples:
          - {labels: '{alertname="HoldfastBackupTooOld", severity="warning"}', value: 1}
          - {labels: '{alertname="HoldfastBackupTooOld", severity="critical"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 410m}

  - name: there never was a backup
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="cp1:9979"}', values: 1x100}
      - {series: 'holdfast_recovery_point_timestamp_seconds{job="holdfast", instance="cp1:9979"}', values: 0x100}
    alert_rule_test:
      - alertname: HoldfastBackupTooOld
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast, instance: 'cp1:9979'}
            exp_annotations:
              summary: etcd has no backup (cp1:9979)
              description: >-
                The agent cp1:9979 has never completed a backup: after a disaster nothing could be restored.
                `curl http://cp1:9979/healthz` says why. When the cause is removed, run `holdfast backup` on that
                machine: it takes a backup at once. See docs/reference/messages.md in /usr/share/doc/holdfast.

  - name: what an agent knew when it was taken out of service counts no more
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="cp1:9979"}', values: 1x10 stale}
      - {series: 'up{job="holdfast", instance="cp2:9979"}', values: 1x200}
      - {series: 'holdfast_recovery_point_timestamp_seconds{job="holdfast", instance="cp1:9979"}', values: 60x10 stale}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 3h}

  - name: the agent's other findings, each alone
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x240}
      - {series: 'holdfast_failures_in_a_row{job="holdfast", instance="rounds"}', values: 0x9 1+1x200}
      # One failure that the next attempt makes good.
      - {series: 'holdfast_failures_in_a_row{job="holdfast", instance="once"}', values: 0x9 1x5 0x200}
      - {series: 'holdfast_store_reachable{job="holdfast", instance="store"}', values: 1x9 0x200}
      - {series: 'holdfast_store_reachable{job="holdfast", instance="once"}', values: 1x9 0x5 1x200}
      - {series: 'holdfast_key_service_reachable{job="holdfast", instance="kms"}', values: 1x9 0x200}
      - {series: 'holdfast_recovery_only_seeds{job="holdfast", instance="paper"}', values: 0x9 2x200}
      - {series: 'holdfast_recovery_only_chains{job="holdfast", instance="paper"}', values: 0x9 1x200}
      - {series: 'holdfast_recovery_only_chains{job="holdfast", instance="chain"}', values: 0x9 1x200}
      - {series: 'holdfast_damaged_objects{job="holdfast", instance="damaged"}', values: 0x9 3x200}
      - {series: 'holdfast_broken_snapshots{job="holdfast", instance="broken"}', values: 0x9 3x230}
      - {series: 'holdfast_alarms{job="holdfast", instance="alarm"}', values: 0x9 1x200}
      - {series: 'holdfast_outages{job="holdfast", instance="log"}', values: 0x9 1x200}
      - {series: 'holdfast_drill_passed{job="holdfast", instance="drill"}', values: 1x9 0x200}
      - {series: 'holdfast_drill_passed{job="holdfast", instance="once"}', values: 1x9 0x5 1x200}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
      - expr: sum by (alertname, severity, instance) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="HoldfastBackupFails", severity="warning", instance="rounds"}', value: 1}
          - {labels: '{alertname="HoldfastStoreUnreachable", severity="warning", instance="store"}', value: 1}
          - {labels: '{alertname="HoldfastKeyServiceUnreachable", severity="warning", instance="kms"}', value: 1}
          - {labels: '{alertname="HoldfastRecoveryKeyNeeded", severity="warning", instance="paper"}', value: 1}
          - {labels: '{alertname="HoldfastRecoveryKeyNeeded", severity="warning", instance="chain"}', value: 1}
          - {labels: '{alertname="HoldfastBackupDamaged", severity="critical", instance="damaged"}', value: 1}
          - {labels: '{alertname="HoldfastAlarm", severity="warning", instance="alarm"}', value: 1}
          - {labels: '{alertname="HoldfastLogOrReplicaFails", severity="warning", instance="log"}', value: 1}
          - {labels: '{alertname="HoldfastDrillFailed", severity="warning", instance="drill"}', value: 1}
      - expr: sum by (alertname) (ALERTS{alertstate="firing", instance="broken"})
        eval_time: 200m
        exp_samples:
          - {labels: '{alertname="HoldfastOldBackupsDamaged"}', value: 1}

  - name: a hole in the window that no replica repairs
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x120}
      - {series: 'holdfast_shortfalls{job="holdfast", instance="a", kind="window"}', values: 0x9 1x110}
      - {series: 'holdfast_shortfalls{job="holdfast", instance="a", kind="replica"}', values: 0x9 1x9 0x100}
    promql_expr_test:
      - expr: sum by (alertname, kind) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="HoldfastPromiseNotKept", kind="window"}', value: 1}

  - name: rounds and prunes that fail for one reason
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x600}
      # Retries every 15 minutes, because of the keys: the agent's own, or the service that is away.
      - {series: 'holdfast_jobs_failed_total{job="holdfast", instance="wrong", exported_job="round", kind="keys"}', values: _x9 1x14 2x14 3x14 4x14 4x300}
      - {series: 'holdfast_failures_in_a_row{job="holdfast", instance="wrong"}', values: 0x9 1x14 2x14 3x14 4x14 0x300}
      - {series: 'holdfast_key_service_reachable{job="holdfast", instance="wrong"}', values: 1x300}
      - {series: 'holdfast_jobs_failed_total{job="holdfast", instance="kms", exported_job="round", kind="keys"}', values: _x9 1x14 2x14 3x14 4x14 4x300}
      - {series: 'holdfast_failures_in_a_row{job="holdfast", instance="kms"}', values: 0x9 1x14 2x14 3x14 4x14 0x300}
      - {series: 'holdfast_key_service_reachable{job="holdfast", instance="kms"}', values: 0x80 1x300}
      # One prune an hour: all fail, or the second one does.
      - {series: 'holdfast_jobs_failed_total{job="holdfast", instance="full", exported_job="prune", kind="store"}', values: 1x59 2x59 3x59 4x59 5x300}
      - {series: 'holdfast_jobs_failed_total{job="holdfast", instance="once", exported_job="prune", kind="store"}', values: 1x59 2x59 3x300}
      - {series: 'holdfast_jobs_completed_total{job="holdfast", instance="once", exported_job="prune"}', values: 1x119 2x59 3x300}
    promql_expr_test:
      - expr: sum by (alertname, severity, instance) (ALERTS{alertstate="firing", alertname=~".*(Missing|Prune).*"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="HoldfastKeysMissing", severity="critical", instance="wrong"}', value: 1}
      - expr: sum by (alertname, severity, instance) (ALERTS{alertstate="firing"})
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="HoldfastPruneFails", severity="warning", instance="full"}', value: 1}

  - name: a clock that is off
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x60}
      # Taken at 0 by its own clock, which is 90 seconds ahead, or 20 behind.
      - {series: 'holdfast_recovery_point_timestamp_seconds{job="holdfast", instance="ahead"}', values: 600x60}
      - {series: 'holdfast_recovery_point_age_seconds{job="holdfast", instance="ahead"}', values: -510+60x20 stale -450+60x38}
      - {series: 'holdfast_recovery_point_timestamp_seconds{job="holdfast", instance="behind"}', values: -600x60}
      - {series: 'holdfast_recovery_point_age_seconds{job="holdfast", instance="behind"}', values: 580+60x60}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
      - expr: sum by (alertname, severity, instance) (ALERTS{alertstate="firing"})
        eval_time: 21m
        exp_samples:
          - {labels: '{alertname="HoldfastClockWrong", severity="warning", instance="ahead"}', value: 1}

  - name: no restore was proven, for eight days or ever
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x130}
      - {series: 'holdfast_proven_timestamp_seconds{job="holdfast", instance="old"}', values: -691200x130}
      - {series: 'holdfast_proven_timestamp_seconds{job="holdfast", instance="never"}', values: 0x130}
      - {series: 'holdfast_proven_timestamp_seconds{job="holdfast", instance="weekly"}', values: -687600x65 3960x60}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 59m}
    alert_rule_test:
      - alertname: HoldfastRestoreNotProven
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast, instance: old}
            exp_annotations:
              summary: The last tested restore of etcd is 8d 2h 0m 0s old (old)
              description: >-
                Nobody knows whether the backups of the agent old can be restored today. Run `holdfast drill` on that
                machine now, and check that `drill.schedule` is set in its agent.yaml, so that it happens regularly.
                See docs/guide/drills.md in /usr/share/doc/holdfast.
          - exp_labels: {severity: warning, job: holdfast, instance: never}
            exp_annotations:
              summary: No restore of etcd was ever tested (never)
              description: >-
                Nobody knows whether the backups of the agent never can be restored today. Run `holdfast drill` on
                that machine now, and check that `drill.schedule` is set in its agent.yaml, so that it happens
                regularly. See docs/guide/drills.md in /usr/share/doc/holdfast.

  - name: certificates
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x120}
      - {series: 'holdfast_certificate_expiry_seconds{job="holdfast", instance="cp1", file="far.crt"}', values: 1300000x120}
      - {series: 'holdfast_certificate_expiry_seconds{job="holdfast", instance="cp1", file="near.crt"}', values: 1000000x120}
      - {series: 'holdfast_certificate_expiry_seconds{job="holdfast", instance="cp1", file="over.crt"}', values: 60x120}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m}
      - expr: sum by (alertname, severity, file) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="HoldfastCertificateExpires", severity="warning", file="near.crt"}', value: 1}
          - {labels: '{alertname="HoldfastCertificateExpires", severity="warning", file="over.crt"}', value: 1}
          - {labels: '{alertname="HoldfastCertificateExpires", severity="critical", file="over.crt"}', value: 1}

  - name: etcd's members and their leader
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x120}
      - {series: 'up{job="etcd", instance="cp1:2381"}', values: 1x120}
      - {series: 'up{job="etcd", instance="cp2:2381"}', values: 1x30 0x90}
      - {series: 'up{job="etcd", instance="cp3:2381"}', values: 1x9 0x110}
      - {series: 'etcd_server_has_leader{job="etcd", instance="cp1:2381"}', values: 1x30 0x90}
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd", instance="cp1:2381"}', values: 1x60 2 3 4 5x60}
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd", instance="cp2:2381"}', values: 1x60 2 3 4 5x60}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertstate="firing", alertname="EtcdMemberDown", severity="warning", job="etcd", instance="cp3:2381"}', value: 1}
      - expr: sum by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="EtcdMemberDown", severity="warning"}', value: 2}
          - {labels: '{alertname="EtcdQuorumLost", severity="critical"}', value: 1}
          - {labels: '{alertname="EtcdNoLeader", severity="critical"}', value: 1}
      - expr: ALERTS{alertstate="firing", alertname="EtcdManyLeaderChanges"}
        eval_time: 75m
        exp_samples:
          - {labels: 'ALERTS{alertstate="firing", alertname="EtcdManyLeaderChanges", severity="warning", job="etcd"}', value: 1}

  - name: etcd's database and disk
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="a"}', values: 1x180}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="used"}', values: 2000000000x180}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="used"}', values: 1700000000x60 1950000000x120}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="used"}', values: 1600000000x180}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="free"}', values: 8000000000x180}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="free"}', values: 1000000000x180}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="free"}', values: 300000000x180}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="slow", le="0.512"}', values: 0+95x180}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="slow", le="1.024"}', values: 0+100x180}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="slow", le="+Inf"}', values: 0+100x180}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", instance="slow", le="0.256"}', values: 0+95x180}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", instance="slow", le="0.512"}', values: 0+100x180}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="etcd", instance="slow", le="+Inf"}', values: 0+100x180}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
      - expr: sum by (alertname, severity, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdQuotaNearlyUsed", severity="warning", instance="used"}', value: 1}
          - {labels: '{alertname="EtcdSlowFsync", severity="warning", instance="slow"}', value: 1}
          - {labels: '{alertname="EtcdSlowCommit", severity="warning", instance="slow"}', value: 1}
      - expr: sum by (alertname, severity, instance) (ALERTS{alertstate="firing", alertname=~"EtcdQuota.*|EtcdFrag.*"})
        eval_time: 130m
        exp_samples:
          - {labels: '{alertname="EtcdQuotaNearlyUsed", severity="warning", instance="used"}', value: 1}
          - {labels: '{alertname="EtcdQuotaNearlyUsed", severity="critical", instance="used"}', value: 1}
          - {labels: '{alertname="EtcdFragmented", severity="warning", instance="free"}', value: 1}

  - name: a member that goes from one phase to another without serving, and a recovery
    interval: 1m
    input_series:
      - {series: 'holdfast_member_phase{instance="stuck", phase="waiting"}', values: 1x5 stale}
      - {series: 'holdfast_member_phase{instance="stuck", phase="asking"}', values: _x6 1x20}
      - {series: 'holdfast_member_phase{instance="well", phase="serving"}', values: 1x26}
      - {series: 'holdfast_member_recovery_timestamp_seconds{instance="well"}', values: 0x26}
      - {series: 'holdfast_member_recovery_timestamp_seconds{instance="restored"}', values: 60x26}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing", alertname=~"Holdfast(Member|Cluster).*"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="HoldfastMemberNotServing", instance="stuck"}', value: 1}
          - {labels: '{alertname="HoldfastClusterRestored", instance="restored"}', value: 1}

  - name: what is not known of etcd is no alert
    interval: 1m
    input_series:
      - {series: 'holdfast_care_findings{kind="disk", severity="unknown"}', values: 1x5}
      - {series: 'holdfast_care_findings{kind="space", severity="urgent"}', values: 1x5}
    promql_expr_test:
      - expr: sum by (kind, severity) (ALERTS{alertstate="firing", alertname="HoldfastEtcdNeedsCare"})
        eval_time: 3m
        exp_samples:
          - {labels: '{kind="space", severity="warning"}', value: 1}
          - {labels: '{kind="space", severity="critical"}', value: 1}
