# Alerts for Holdfast's agents and for the etcd that they protect. Needs Prometheus 2.26 or later.
#
#   rule_files: [holdfast.rules.yaml]
#   scrape_configs:
#     - job_name: holdfast             # the agent's `listen` address; a name that begins so
#       static_configs: [{targets: ["10.0.0.1:9979"]}]
#     - job_name: etcd                 # etcd's --listen-metrics-urls; a name that contains it
#       static_configs: [{targets: ["10.0.0.1:2381", "10.0.0.2:2381", "10.0.0.3:2381"]}]
#
# Leave `honor_labels` off: the agent has a label `job` of its own, which Prometheus renames to `exported_job`.
#
# severity: critical   a disaster now would lose much, or etcd is about to stop: look now
#           warning    look today
#
# The rules expect hourly backups. With another `schedule.rounds`, put twice its interval and ten minutes in the place
# of 7800 (HoldfastBackupTooOld).
#
# What an agent does not know yet has no sample, and then nothing fires. While an agent restarts, its last samples
# count (last_over_time), so an alert neither ends nor begins anew.

groups:
  - name: holdfast
    rules:
      - alert: HoldfastAgentDown
        expr: up{job=~"holdfast.*"} == 0
        for: 10m
        labels: {severity: warning}
        annotations: &agent_down
          summary: The backup agent {{ $labels.instance }} does not answer
          description: >-
            Prometheus cannot read the metrics of the Holdfast agent at {{ $labels.instance }}. While the agent is
            down, etcd is not backed up. On that machine, see `systemctl status holdfast-agent` and
            `journalctl -u holdfast-agent`, then start it: `systemctl start holdfast-agent`. If it runs, check that
            `listen` in agent.yaml is an address that Prometheus reaches.
            See docs/guide/monitoring.md in /usr/share/doc/holdfast.

      - alert: HoldfastAgentDown
        expr: up{job=~"holdfast.*"} == 0
        for: 3h
        labels: {severity: critical}
        annotations: *agent_down

      - alert: HoldfastAgentUnknown
        expr: absent(up{job=~"holdfast.*"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Prometheus knows no backup agent
          description: >-
            No scrape job whose name begins with "holdfast" has a target, so nobody would notice if backups stopped.
            Add the agent's address to Prometheus' scrape_configs, or correct its service discovery.
            See docs/guide/monitoring.md in /usr/share/doc/holdfast.

      - alert: HoldfastBackupTooOld
        expr: |
          (
            last_over_time(holdfast_recovery_point_timestamp_seconds[6h]) == 0
            or time() - last_over_time(holdfast_recovery_point_timestamp_seconds[6h]) > 7800
          )
          and on (job, instance) up
        for: 10m
        labels: {severity: warning}
        annotations: &backup_too_old
          summary: >-
            {{ if eq $value 0.0 }}etcd has no backup{{ else }}The newest backup of etcd is
            {{ humanizeDuration $value }} old{{ end }} ({{ $labels.instance }})
          description: >-
            {{ if eq $value 0.0 }}The agent {{ $labels.instance }} has never completed a backup: after a disaster
            nothing could be restored.{{ else }}The newest backup that the agent {{ $labels.instance }} knows was
            taken {{ humanizeDuration $value }} ago. After a disaster everything written since would be lost.{{ end }}
            `curl http://{{ $labels.instance }}/healthz` says why. When the cause is removed, run `holdfast backup` on
            that machine: it takes a backup at once. See docs/reference/messages.md in /usr/share/doc/holdfast.

      - alert: HoldfastBackupTooOld
        expr: |
          (
            last_over_time(holdfast_recovery_point_timestamp_seconds[6h]) == 0
            or time() - last_over_time(holdfast_recovery_point_timestamp_seconds[6h]) > 5 * 3600
          )
          and on (job, instance) up
        for: 1h
        labels: {severity: critical}
        annotations: *backup_too_old

      - alert: HoldfastBackupFails
        expr: last_over_time(holdfast_failures_in_a_row[15m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Backups of etcd fail ({{ $labels.instance }})
          description: >-
            For half an hour each attempt of the agent {{ $labels.instance }} to take a backup has failed
            ({{ $value }} in a row). It goes on trying. `curl http://{{ $labels.instance }}/healthz` shows the last
            error and what helps; `holdfast config check --connect` on that machine tries etcd, the storage and the
            keys one by one. See docs/reference/messages.md in /usr/share/doc/holdfast.

      - alert: HoldfastStoreUnreachable
        expr: last_over_time(holdfast_store_reachable[15m]) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The storage of the backups does not answer ({{ $labels.instance }})
          description: >-
            The agent {{ $labels.instance }} cannot reach the bucket or directory that holds the backups. No backup is
            taken, and from this machine none could be restored. Check the network, the bucket's credentials or the
            mounted directory; `holdfast config check --connect` on that machine names what fails.
            See docs/guide/storage.md in /usr/share/doc/holdfast.

      - alert: HoldfastKeyServiceUnreachable
        expr: last_over_time(holdfast_key_service_reachable[15m]) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The KMS of the backups does not answer ({{ $labels.instance }})
          description: >-
            The agent {{ $labels.instance }} cannot reach the KMS plugin that encrypts the backups. With a recovery
            key configured, backups go on, but only the recovery key opens them; without a recovery key, only the
            newest snapshot waits on the agent's disk and is lost if the agent stops. Bring the KMS plugin and the
            service behind it back; the agent goes on by itself.
            See docs/reference/messages.md in /usr/share/doc/holdfast.

      - alert: HoldfastKeysMissing
        expr: |
          (
            sum without (exported_job, kind) (
              increase(holdfast_jobs_failed_total{exported_job="round", kind="keys"}[40m])
            ) > 0
            and last_over_time(holdfast_failures_in_a_row[15m]) > 0
          )
          unless last_over_time(holdfast_key_service_reachable[15m]) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The agent lacks the keys of its backups ({{ $labels.instance }})
          description: >-
            The agent {{ $labels.instance }} cannot open the vault with the keys in its encryption.yaml: it takes no
            backups, and whoever has only this file cannot restore one. Somebody probably replaced or removed a key.
            `curl http://{{ $labels.instance }}/healthz` names the key that is needed. Put it back below the others in
            encryption.yaml; `holdfast vault keys` then shows which key opens how much.
            See docs/runbooks/lost-keys.md in /usr/share/doc/holdfast.

      - alert: HoldfastRecoveryKeyNeeded
        expr: |
          last_over_time(holdfast_recovery_only_seeds[15m]) > 0
          or last_over_time(holdfast_recovery_only_chains[15m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Some backups open only with the recovery key ({{ $labels.instance }})
          description: >-
            Backups that the agent {{ $labels.instance }} took while the KMS was unreachable are encrypted for the
            recovery key alone. Make sure that you know where the recovery key is. When the KMS answers again, the
            agent adds the usual keys by itself; if this alert stays, `curl http://{{ $labels.instance }}/healthz`
            shows the `holdfast vault rewrap` command that does it.
            See docs/reference/messages.md in /usr/share/doc/holdfast.

      - alert: HoldfastBackupDamaged
        expr: last_over_time(holdfast_damaged_objects[15m]) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The newest backup of etcd is damaged ({{ $labels.instance }})
          description: >-
            The newest backup may not restore: the storage has lost files that it needs, or they are unreadable
            ({{ $value }}). Run `holdfast backup` on {{ $labels.instance }}: the next backup stores them again. Then
            find out what happened to the storage (a lifecycle rule that deletes, a failing disk, somebody who cleaned
            up), and run `holdfast vault check`. See docs/reference/messages.md in /usr/share/doc/holdfast.

      - alert: HoldfastOldBackupsDamaged
        expr: last_over_time(holdfast_broken_snapshots[15m]) > 0
        for: 3h
        labels: {severity: warning}
        annotations:
          summary: Older backups of etcd are damaged ({{ $labels.instance }})
          description: >-
            Backups that need lost or unreadable files: {{ $value }}. Newer backups are intact.
            `holdfast vault check --level 1` compares checksums and names the damaged backups. If the storage keeps
            deleted versions, bring the files back. Otherwise silence this alert until retention has removed those
            backups. See docs/reference/messages.md in /usr/share/doc/holdfast.

      - alert: HoldfastPromiseNotKept
        expr: last_over_time(holdfast_shortfalls[15m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The vault keeps less than its policy promises ({{ $labels.kind }}, {{ $labels.instance }})
          description: >-
            With the kind `window`, the storage has lost or archived older revisions, and no replica has them. With
            `replica`, a replica is behind the vault. With `log_writer`, no agent writes the revision log.
            `holdfast status` names the times and files. A hole in the window ends when the files are back, when it
            expires, or with `holdfast status --accept holes`. See docs/reference/messages.md in /usr/share/doc/holdfast.

      - alert: HoldfastLogBehind
        expr: |
          time() - holdfast_store_recovery_point_timestamp_seconds > 1200
          and on (job, instance) holdfast_log_active == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The revision log in {{ $labels.store }} is {{ humanizeDuration $value }} behind
          description: >-
            A restore from {{ $labels.store }} would lack the writes of that period.
            `curl http://{{ $labels.instance }}/healthz` says why, and `holdfast status` shows what the vault and each
            replica can restore. See docs/reference/messages.md in /usr/share/doc/holdfast.

      - alert: HoldfastLogHasNoWriter
        expr: max by (job) (holdfast_log_active) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No agent writes the revision log ({{ $labels.job }})
          description: >-
            Nothing after the newest snapshot can be restored. The log needs a quorum of etcd and
            the vault's storage. /healthz of each agent says what it lacks.
            See docs/reference/messages.md in /usr/share/doc/holdfast.

      - alert: HoldfastLogOrReplicaFails
        expr: holdfast_outages > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The revision log, a replica, an object lock or the storing of files fails ({{ $labels.instance }})
          description: >-
            Either the agent {{ $labels.instance }} cannot record, store or copy the revision log, and a disaster now
            would lose more than seconds. Or it cannot extend the object locks, or delete markers hide files of the
            vault, or the vault lacks files of this node. `curl http://{{ $labels.instance }}/healthz` says which, and
            gives the error. See docs/reference/messages.md in /usr/share/doc/holdfast.

      # Only the active agent has this metric. Recent samples come first, so that an agent that was
      # active before hides nothing. The older ones count when all agents are dead: their range, and
      # Prometheus' retention (15d by default), must be longer than half of vault.objectLock.period.
      - alert: HoldfastObjectLockOverdue
        expr: |
          (
            max by (store) (last_over_time(holdfast_object_lock_overdue_timestamp_seconds[15m]))
            or max by (store) (last_over_time(holdfast_object_lock_overdue_timestamp_seconds[30d]))
          ) < time()
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ if eq $value 0.0 }}A backup in {{ $labels.store }} has no object lock{{ else }}The
            object locks in {{ $labels.store }} are not extended{{ end }}
          description: >-
            {{ if eq $value 0.0 }}A file that a kept snapshot needs has no lock.{{ else }}More than half of a lock's
            period is over.{{ end }} Without a lock, whoever has the agent's credentials can destroy backups.
            `holdfast status` shows the weakest lock. Check that an agent runs; its /healthz says why it cannot extend
            the locks. If you have given up this storage or its locks, silence this alert for 30 days.
            See docs/guide/object-lock.md in /usr/share/doc/holdfast.

      - alert: HoldfastAlarm
        expr: last_over_time(holdfast_alarms[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The backup agent found something that somebody must look at ({{ $labels.instance }})
          description: >-
            The agent {{ $labels.instance }} has alarms ({{ $value }}). Examples are records that changed or vanished
            in etcd, a member with damaged data, a vault that was rolled back, or clocks that are apart.
            `curl http://{{ $labels.instance }}/healthz` lists each with what to do.
            See docs/reference/messages.md in /usr/share/doc/holdfast.

      - alert: HoldfastClockWrong
        expr: |
          abs(
            last_over_time((
              holdfast_recovery_point_timestamp_seconds + holdfast_recovery_point_age_seconds
              - timestamp(holdfast_recovery_point_age_seconds)
            )[15m:1m])
          ) > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} is {{ humanizeDuration $value }} off
          description: >-
            The clocks of the agent {{ $labels.instance }} and of Prometheus are {{ humanizeDuration $value }} apart.
            Backups get wrong times, and beyond 10 minutes the agent deletes no old backups any more, so the storage
            fills up. Run `timedatectl` on both machines and repair time synchronisation where it is off.
            See docs/reference/messages.md in /usr/share/doc/holdfast.

      - alert: HoldfastDrillFailed
        expr: last_over_time(holdfast_drill_passed[15m]) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The last drill failed ({{ $labels.instance }})
          description: >-
            The agent {{ $labels.instance }} reports that a drill (a test restore) failed; a real recovery may fail in
            the same way. `curl http://{{ $labels.instance }}/healthz` says at which step and why; often it is only a
            full disk in the drill's directory. When that is repaired, run `holdfast drill` on that machine: the alert
            ends when a drill passes. See docs/reference/messages.md in /usr/share/doc/holdfast.

      - alert: HoldfastRestoreNotProven
        expr: |
          last_over_time(holdfast_proven_timestamp_seconds[15m]) == 0
          or time() - last_over_time(holdfast_proven_timestamp_seconds[15m]) > 8 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ if eq $value 0.0 }}No restore of etcd was ever tested{{ else }}The last tested restore of etcd is
            {{ humanizeDuration $value }} old{{ end }} ({{ $labels.instance }})
          description: >-
            Nobody knows whether the backups of the agent {{ $labels.instance }} can be restored today. Run
            `holdfast drill` on that machine now, and check that `drill.schedule` is set in its agent.yaml, so that it
            happens regularly. See docs/guide/drills.md in /usr/share/doc/holdfast.

      - alert: HoldfastPruneFails
        expr: |
          sum without (exported_job, kind) (
            increase(holdfast_jobs_failed_total{exported_job="prune"}[6h])
          ) > 1
          unless
          sum without (exported_job) (
            increase(holdfast_jobs_completed_total{exported_job="prune"}[6h])
          ) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Old backups of etcd are not deleted ({{ $labels.instance }})
          description: >-
            For hours the agent {{ $labels.instance }} has not been able to delete what retention no longer keeps, so
            the storage fills up. Backups go on. `curl http://{{ $labels.instance }}/healthz` shows the reason in a
            line that begins with "warning"; often the bucket's credentials may not delete.
            See docs/guide/retention.md in /usr/share/doc/holdfast.

      - alert: HoldfastEtcdNeedsCare
        expr: sum without (severity) (holdfast_care_findings{severity!="unknown"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations: &care
          summary: "etcd needs care: {{ $labels.kind }} ({{ $labels.instance }})"
          description: >-
            `holdfast doctor` on the node of {{ $labels.instance }} names the cause and the next step.
            See docs/guide/care.md in /usr/share/doc/holdfast.

      - alert: HoldfastEtcdNeedsCare
        expr: holdfast_care_findings{severity="urgent"} > 0
        for: 1m
        labels: {severity: critical}
        annotations: *care

      - alert: HoldfastCertificateExpires
        expr: last_over_time(holdfast_certificate_expiry_seconds[15m]) - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations: &certificate_expires
          summary: >-
            {{ if gt $value 0.0 }}A certificate for etcd expires in {{ humanizeDuration $value }}{{ else }}A
            certificate for etcd has expired{{ end }} ({{ $labels.instance }})
          description: >-
            {{ $labels.file }} on {{ $labels.instance }} {{ if gt $value 0.0 }}expires in
            {{ humanizeDuration $value }}{{ else }}has expired{{ end }}. Without a valid certificate etcd cannot be
            backed up, and etcd's own certificates are probably as old: when they expire, the control plane stops. On
            a kubeadm node, `kubeadm certs check-expiration` shows all of them and `kubeadm certs renew all` renews
            them; restart etcd and the control plane afterwards. The agent reads new files by itself.
            See docs/runbooks/expired-certificates.md in /usr/share/doc/holdfast.

      - alert: HoldfastCertificateExpires
        expr: last_over_time(holdfast_certificate_expiry_seconds[15m]) - time() < 3 * 86400
        for: 15m
        labels: {severity: critical}
        annotations: *certificate_expires

      - alert: HoldfastMemberNotServing
        expr: max without (phase) (holdfast_member_phase{phase!~"serving|left"})
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: A member of `holdfast run` does not serve ({{ $labels.instance }})
          description: >-
            Run `holdfast member status` there. It says what the member waits for, and how to answer.
            See docs/guide/appliance.md in /usr/share/doc/holdfast.

      - alert: HoldfastClusterRestored
        expr: time() - (holdfast_member_recovery_timestamp_seconds > 0) < 86400
        labels: {severity: warning}
        annotations:
          summary: The cluster was recovered, and may have lost writes ({{ $labels.instance }})
          description: >-
            `holdfast member status` gives the source and its revision. Check your applications, and find out why
            the members lost their data. See docs/guide/appliance.md in /usr/share/doc/holdfast.

  - name: etcd
    rules:
      - alert: EtcdMemberDown
        expr: up{job=~".*etcd.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The etcd member {{ $labels.instance }} does not answer
          description: >-
            Prometheus cannot read the metrics of the etcd member {{ $labels.instance }}. A cluster of three keeps
            working with two, and stops when one more fails. Look at the machine and at etcd's log there (on a kubeadm
            node: `crictl ps -a --name etcd`, then `crictl logs` with its id).
            See docs/runbooks/lost-node.md in /usr/share/doc/holdfast.

      - alert: EtcdQuorumLost
        expr: avg without (instance, pod, node) (up{job=~".*etcd.*"}) <= 0.5
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: Too few members of etcd answer ({{ $labels.job }})
          description: >-
            Only {{ humanizePercentage $value }} of etcd's members answer, and more than half are needed: Kubernetes
            can change nothing. Start the members that are down. If their disks are lost, run
            `holdfast recover --dry-run` on a surviving node to see how the cluster can be recovered.
            See docs/runbooks/lost-quorum.md in /usr/share/doc/holdfast.

      - alert: EtcdNoLeader
        expr: last_over_time(etcd_server_has_leader[5m]) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The etcd member {{ $labels.instance }} has no leader
          description: >-
            {{ $labels.instance }} takes no writes, since it knows no leader. If all members say so, the control plane
            stands still: see whether more than half of them run and reach each other on port 2380. If only this one
            does, it is cut off from the others: check its network and its peer certificates.
            See docs/runbooks/README.md in /usr/share/doc/holdfast.

      - alert: EtcdManyLeaderChanges
        expr: max without (instance, pod, node) (increase(etcd_server_leader_changes_seen_total[1h])) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: etcd changes its leader again and again ({{ $labels.job }})
          description: >-
            The leader changed {{ printf "%.0f" $value }} times within an hour, and writes fail for a moment each
            time. Usually a disk is too slow (see EtcdSlowFsync), a machine is short of processor time, or the network
            between the members loses packets. See docs/runbooks/README.md in /usr/share/doc/holdfast.

      - alert: EtcdQuotaNearlyUsed
        expr: |
          last_over_time(etcd_mvcc_db_total_size_in_bytes[15m])
            / last_over_time(etcd_server_quota_backend_bytes[15m]) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations: &quota
          summary: etcd's database uses {{ humanizePercentage $value }} of its quota ({{ $labels.instance }})
          description: >-
            When the database reaches its quota, etcd refuses every write, and Kubernetes can change nothing. First
            see what fills it with `holdfast top`, then free the space with `holdfast reclaim`.
            See docs/runbooks/nospace.md in /usr/share/doc/holdfast.

      - alert: EtcdQuotaNearlyUsed
        expr: |
          last_over_time(etcd_mvcc_db_total_size_in_bytes[15m])
            / last_over_time(etcd_server_quota_backend_bytes[15m]) > 0.95
        for: 5m
        labels: {severity: critical}
        annotations: *quota

      - alert: EtcdFragmented
        expr: |
          last_over_time(etcd_mvcc_db_total_size_in_use_in_bytes[15m])
            / last_over_time(etcd_mvcc_db_total_size_in_bytes[15m]) < 0.5
          and last_over_time(etcd_mvcc_db_total_size_in_bytes[15m]) > 512 * 1024 * 1024
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: Only {{ humanizePercentage $value }} of etcd's database file is in use ({{ $labels.instance }})
          description: >-
            The rest is free space that still counts against the quota and makes backups read more. Free it with
            `holdfast reclaim`. See docs/runbooks/nospace.md in /usr/share/doc/holdfast.

      - alert: EtcdSlowFsync
        expr: |
          histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[10m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk below etcd is slow ({{ $labels.instance }})
          description: >-
            One of 100 writes to etcd's log takes {{ humanizeDuration $value }} or longer to reach the disk; below 10
            ms is healthy. Requests wait that long, and the leader may be lost. See what else uses this disk, and move
            etcd to a local SSD of its own. See docs/runbooks/README.md in /usr/share/doc/holdfast.

      - alert: EtcdSlowCommit
        expr: |
          histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket[10m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: etcd writes its database slowly ({{ $labels.instance }})
          description: >-
            One of 100 commits to etcd's database takes {{ humanizeDuration $value }} or longer; below 25 ms is
            healthy. See what else uses this disk, and whether the database has grown (EtcdQuotaNearlyUsed,
            EtcdFragmented); move etcd to a local SSD of its own.
            See docs/runbooks/README.md in /usr/share/doc/holdfast.
