# promtool test rules etc/prometheus/holdfast-console.rules.test.yaml

rule_files: [holdfast-console.rules.yaml]
evaluation_interval: 5m

tests:
  - name: each fault has its alert
    interval: 5m
    input_series:
      - {series: holdfast_fleet_clusters, values: 5+0x700}
      - {series: 'holdfast_fleet_readable{id="good"}', values: 1+0x700}
      - {series: 'holdfast_fleet_problems{id="good"}', values: 0+0x700}
      - {series: 'holdfast_fleet_verdict{id="good", verdict="bad"}', values: 0+0x700}
      - {series: 'holdfast_fleet_drill_passed_timestamp_seconds{id="good"}', values: 0+300x700}
      - {series: 'holdfast_fleet_problems{id="bad"}', values: 2+0x700}
      - {series: 'holdfast_fleet_verdict{id="bad", verdict="bad"}', values: 1+0x700}
      - {series: 'holdfast_fleet_problems{id="warned"}', values: 0+0x700}
      - {series: 'holdfast_fleet_verdict{id="warned", verdict="bad"}', values: 1+0x700}
      - {series: 'holdfast_fleet_drill_passed_timestamp_seconds{id="undrilled"}', values: 0+0x700}
      - {series: 'holdfast_fleet_readable{id="locked", name="prod"}', values: 1 1 stale}
      - {series: 'holdfast_fleet_readable{id="locked", name="folder"}', values: _ _ 0+0x700}
      - {series: 'holdfast_fleet_readable{id="gone"}', values: 1 1 stale}
      - {series: 'holdfast_fleet_address_failed{address="s3://away"}', values: 1+0x700}
    promql_expr_test:
      - expr: &firing count by (alertname, id) (ALERTS{alertstate="firing"})
        eval_time: 50h
        exp_samples:
          - {labels: '{alertname="HoldfastClusterUnprotected", id="bad"}', value: 1}
          - {labels: '{alertname="HoldfastClusterUnprotected", id="locked"}', value: 1}
          - {labels: '{alertname="HoldfastClusterNeedsAttention", id="warned"}', value: 1}
          - {labels: '{alertname="HoldfastClusterNotDrilled", id="undrilled"}', value: 1}
          - {labels: '{alertname="HoldfastClusterVanished", id="gone"}', value: 1}
          - {labels: '{alertname="HoldfastAddressFailed"}', value: 1}

  - name: a console that is down gives one alert
    interval: 5m
    input_series:
      - {series: 'up{job="backup-console"}', values: 1 1 0+0x20}
      - {series: holdfast_fleet_clusters, values: 1 1 stale}
      - {series: 'holdfast_fleet_readable{id="good"}', values: 1 1 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 1h
        exp_samples: [{labels: '{alertname="HoldfastConsoleDown"}', value: 1}]
