# Tests of the alert rules that take days: promtool test rules backup_alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1h
tests:
  - name: an old backup and none are told, but not of a young, restarted or retired cluster
    interval: 1h
    input_series:
      - {series: 'quorate_serving{cluster="fresh",instance="a"}', values: '1x200'}
      - {series: 'quorate_backup_timestamp_seconds{cluster="fresh",instance="a"}', values: '1x200'}
      - {series: 'quorate_backup_timestamp_seconds{cluster="fresh",instance="b"}', values: '0+3600x200'}
      - {series: 'quorate_serving{cluster="restarted",instance="c"}', values: '1x200'}
      - {series: 'quorate_backup_timestamp_seconds{cluster="restarted",instance="c"}', values: '0+3600x20 0x180'}
      - {series: 'quorate_serving{cluster="old",instance="d"}', values: '1x200'}
      - {series: 'quorate_backup_timestamp_seconds{cluster="old",instance="d"}', values: '1x200'}
      - {series: 'quorate_serving{cluster="never",instance="e"}', values: '1x200'}
      - {series: 'quorate_serving{cluster="young",instance="f"}', values: '_x10 1x40'}
      - {series: 'quorate_serving{cluster="retired",instance="g"}', values: '1x2'}
      - {series: 'quorate_backup_timestamp_seconds{cluster="retired",instance="g"}', values: '1x2'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30h
        exp_samples:
          - {labels: '{alertname="QuorateBackupOld",cluster="old"}', value: 1}
          - {labels: '{alertname="QuorateBackupMissing",cluster="never"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing",cluster="restarted"})
        eval_time: 50h
        exp_samples: [{labels: '{alertname="QuorateBackupOld"}', value: 1}]
      - expr: count by (alertname) (ALERTS{alertstate="firing",cluster="restarted"})
        eval_time: 195h
        exp_samples: [{labels: '{alertname="QuorateBackupMissing"}', value: 1}]
