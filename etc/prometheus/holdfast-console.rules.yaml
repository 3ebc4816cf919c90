# Alerts for `holdfast console`, which watches the vaults of all clusters from outside.
#
#   rule_files: [holdfast-console.rules.yaml]
#   scrape_configs:
#     - job_name: backup-console       # the agents' rules take any job that begins with `holdfast` for an agent
#       authorization: {credentials_file: /etc/prometheus/holdfast-token}   # as in --metrics-token-file
#       static_configs: [{targets: ["127.0.0.1:9980"]}]
#
# For a console with --cert-file, use a name in its certificate as the target, and add:
#
#       scheme: https
#       tls_config: {ca_file: /etc/prometheus/holdfast-ca.crt}
#
# severity: critical   a disaster now would lose much: look now
#           warning    look today
#
# A cluster's `name` is encrypted, so it can differ while its vault cannot be read. Its `id` never changes.

groups:
  - name: holdfast-console
    rules:
      - alert: HoldfastConsoleDown
        expr: up{job="backup-console"} == 0 or on () absent(holdfast_fleet_clusters)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: A console does not answer, so nothing watches its vaults
          description: Check that `holdfast console` runs, and that Prometheus has the token of --metrics-token-file.

      - alert: HoldfastClusterUnprotected
        expr: holdfast_fleet_problems > 0 or holdfast_fleet_readable == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The backups of {{ $labels.name }} have a problem, or cannot be read
          description: &cause The console and `holdfast fleet` name the cause.

      - alert: HoldfastClusterNeedsAttention
        expr: holdfast_fleet_verdict{verdict="bad"} == 1 and ignoring (verdict) holdfast_fleet_problems == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The backups of {{ $labels.name }} need attention
          description: *cause

      # The rule expects daily drills.
      - alert: HoldfastClusterNotDrilled
        expr: time() - holdfast_fleet_drill_passed_timestamp_seconds > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: No drill of {{ $labels.name }} has passed for two days
          description: Run `holdfast drill` on its vault, and check `drill.schedule` in the agent's configuration.

      - alert: HoldfastAddressFailed
        expr: holdfast_fleet_address_failed == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The console cannot read {{ $labels.address }}, or misses a vault there
          description: *cause

      # A running console reports a deleted vault as unreadable. After its restart, only Prometheus remembers it.
      - alert: HoldfastClusterVanished
        expr: >-
          (max by (id, name) (max_over_time(holdfast_fleet_readable[7d])) unless on (id) holdfast_fleet_readable)
          and on () holdfast_fleet_clusters
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The vault of {{ $labels.name }} has vanished
          description: >-
            If HoldfastAddressFailed fires too, check the storage first. If the vault was deleted against your will, see
            docs/runbooks/stolen-credentials.md in /usr/share/doc/holdfast.
            This alert ends by itself after seven days.
