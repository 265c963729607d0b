# Tests of the alert rules with a sample a minute: promtool test rules slow_alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a certificate is told of two weeks before its end, and pages on its last day
    interval: 1m
    input_series:
      - {series: 'quorate_serving{cluster="c",instance="a"}', values: '1x120'}
      - {series: 'quorate_certificate_not_after_seconds{instance="a",use="peers"}', values: '1000000x120'}
      - {series: 'quorate_certificate_not_after_seconds{instance="a",use="clients"}', values: '40000x120'}
      - {series: 'quorate_certificate_not_after_seconds{instance="b",use="peers"}', values: '2000000x120'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="QuorateCertificateExpires"}', value: 2}
          - {labels: '{alertname="QuorateCertificateExpired"}', value: 1}

  - name: a frozen object pages
    interval: 1m
    input_series:
      - {series: 'quorate_serving{cluster="c",instance="a"}', values: '1x10'}
      - {series: 'quorate_objects_frozen{cluster="c",instance="a"}', values: '1x10'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="QuorateObjectFrozen"}', value: 1}

  - name: a transaction that stays open pages, and many short ones do not
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",cluster="stuck",instance="a"}', values: '1x10'}
      - {series: 'quorate_serving{job="quorate",cluster="stuck",instance="a"}', values: '1x10'}
      - {series: 'quorate_failures_tolerated{job="quorate",cluster="stuck",instance="a"}', values: '1x10'}
      - {series: 'quorate_transaction_oldest_seconds{cluster="stuck",instance="a"}', values: '0+60x10'}
      - {series: 'quorate_transaction_oldest_seconds{cluster="busy",instance="b"}', values: '1.5x10'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="QuorateTransactionStuck",cluster="stuck"}', value: 1}

  - name: a lost cluster pages beside a healthy one, whether its targets fail or vanish
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",cluster="well",instance="a"}', values: '1x30'}
      - {series: 'quorate_serving{job="quorate",cluster="well",instance="a"}', values: '1x30'}
      - {series: 'up{job="quorate",cluster="well",instance="replaced"}', values: '1 1 stale'}
      - {series: 'quorate_serving{job="quorate",cluster="well",instance="replaced"}', values: '1 1 stale'}
      - {series: 'up{job="quorate",cluster="dead",instance="b"}', values: '1 1 0x28'}
      - {series: 'quorate_serving{job="quorate",cluster="dead",instance="b"}', values: '1 1 stale'}
      - {series: 'up{job="quorate",cluster="deleted",instance="c"}', values: '1 1 stale'}
      - {series: 'quorate_serving{job="quorate",cluster="deleted",instance="c"}', values: '1 1 stale'}
      - {series: 'up{job="quorate",cluster="never-seen",instance="d"}', values: '0x30'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing",severity="page"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QuorateGone",cluster="dead"}', value: 1}
          - {labels: '{alertname="QuorateGone",cluster="deleted"}', value: 1}
          - {labels: '{alertname="QuorateGone",cluster="never-seen"}', value: 1}

  - name: the trouble of one cluster is not hidden by the health of another
    interval: 1m
    input_series:
      - {series: 'quorate_serving{cluster="well",instance="a"}', values: '1x30'}
      - {series: 'quorate_failures_tolerated{cluster="well",instance="a"}', values: '2x30'}
      - {series: 'quorate_failures_tolerated_when_whole{cluster="well",instance="a"}', values: '2x30'}
      - {series: 'quorate_serving{cluster="single",instance="b"}', values: '1x30'}
      - {series: 'quorate_failures_tolerated{cluster="single",instance="b"}', values: '0x30'}
      - {series: 'quorate_failures_tolerated_when_whole{cluster="single",instance="b"}', values: '0x30'}
      - {series: 'quorate_serving{cluster="weak",instance="c"}', values: '1x30'}
      - {series: 'quorate_failures_tolerated{cluster="weak",instance="c"}', values: '0x30'}
      - {series: 'quorate_failures_tolerated_when_whole{cluster="weak",instance="c"}', values: '1x30'}
      - {series: 'quorate_serving{cluster="leaderless",instance="d"}', values: '0x30'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QuorateToleratesNoFailure",cluster="weak"}', value: 1}
          - {labels: '{alertname="QuorateDegraded",cluster="weak"}', value: 1}
          - {labels: '{alertname="QuorateNoLeader",cluster="leaderless"}', value: 1}

  - name: a new target with a past, and a node that takes one snapshot after another, alert nobody
    interval: 1m
    input_series:
      - {series: 'quorate_serving{cluster="c",instance="busy"}', values: '1x60'}
      - {series: 'quorate_snapshot_running{cluster="c",instance="busy"}', values: '1x60'}
      - {series: 'quorate_snapshots_taken_total{cluster="c",instance="busy"}', values: '0+1x60'}
      - {series: 'quorate_snapshot_running{cluster="c",instance="new"}', values: '_x40 1 1 0x10'}
      - {series: 'quorate_leader_changes_total{cluster="c",instance="new"}', values: '_x40 50x10'}
      - {series: 'quorate_disk_stalls_total{cluster="c",instance="new"}', values: '_x40 50x10'}
      - {series: 'quorate_connections_refused_total{cluster="c",instance="new"}', values: '_x40 50x10'}
      - {series: 'process_start_time_seconds{job="quorate",instance="new"}', values: '_x40 50x10'}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 50m}

  - name: data near its cap is a ticket and at its cap a page; so is a link on a dead certificate
    interval: 1m
    input_series:
      - {series: 'quorate_serving{cluster="roomy",instance="a"}', values: '1x30'}
      - {series: 'quorate_data_bytes{cluster="roomy",instance="a"}', values: '70x30'}
      - {series: 'quorate_data_max_bytes{cluster="roomy",instance="a"}', values: '100x30'}
      - {series: 'quorate_links_outliving_certificates{cluster="roomy",instance="a"}', values: '0x30'}
      - {series: 'quorate_quota_fullest_ratio{cluster="roomy",instance="a"}', values: '0.8x30'}
      - {series: 'quorate_quota_fullest_ratio{cluster="near",instance="b"}', values: '0.95x30'}
      - {series: 'quorate_data_bytes{cluster="near",instance="b"}', values: '85x30'}
      - {series: 'quorate_data_max_bytes{cluster="near",instance="b"}', values: '100x30'}
      - {series: 'quorate_data_bytes{cluster="full",instance="c"}', values: '99x30'}
      - {series: 'quorate_data_max_bytes{cluster="full",instance="c"}', values: '100x30'}
      - {series: 'quorate_data_bytes{cluster="uncapped",instance="d"}', values: '99x30'}
      - {series: 'quorate_links_outliving_certificates{cluster="expired",instance="e"}', values: '2x30'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QuorateDataNearCap",cluster="near"}', value: 1}
          - {labels: '{alertname="QuorateDataNearCap",cluster="full"}', value: 1}
          - {labels: '{alertname="QuorateQuotaNearLimit",cluster="near"}', value: 1}
          - {labels: '{alertname="QuorateDataAtCap",cluster="full"}', value: 1}
          - {labels: '{alertname="QuorateLinkOutlivesCertificate",cluster="expired"}', value: 1}

  - name: a group that stays short of replicas is a page, and one that is rebuilt is not
    interval: 1m
    input_series:
      - {series: 'quorate_serving{cluster="c-1"}', values: '1x30'}
      - {series: 'quorate_group_replicas_wanted{cluster="c",group="1"}', values: '3x30'}
      - {series: 'quorate_group_replicas_up{cluster="c",group="1"}', values: '2x5 3x24'}
      - {series: 'quorate_group_replicas_wanted{cluster="c",group="2"}', values: '3x30'}
      - {series: 'quorate_group_replicas_up{cluster="c",group="2"}', values: '2x30'}
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QuorateGroupShort",group="2"}', value: 1}

  - name: a node that has lost data is reported for an hour, however short its repair
    interval: 1m
    input_series:
      - {series: 'quorate_serving{cluster="c"}', values: '1x90'}
      - {series: 'quorate_started_under_repair{instance="a"}', values: '0x50 1x40'}
      - {series: 'quorate_started_under_repair{instance="b"}', values: '0x90'}
      - {series: 'quorate_started_under_repair{instance="c"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="QuorateNodeLostData",instance="a"}', value: 1}
