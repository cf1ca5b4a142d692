# Each alert is silent for the first nine minutes, and fires exactly once after the fault.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: IkaNoActiveManager
    interval: 1m
    input_series:
      - { series: 'ika_mgr_active{job="ika",instance="a"}', values: 1x9 }
      - { series: 'up{job="ika",instance="a"}', values: 1x9 0x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaNoActiveManager",alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaQuorumLost
    interval: 1m
    input_series:
      - { series: 'ika_mgr_reaches_quorum{job="ika",instance="a"}', values: 1x9 0x490 }
      - { series: 'ika_mgr_reaches_quorum{job="ika",instance="b"}', values: 0x500 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaQuorumLost",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaHealthError
    interval: 1m
    input_series:
      - { series: 'ceph_health_status{job="ika",instance="a"}', values: 0x9 2x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaHealthError",alertstate="firing"})
        eval_time: 16m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaHealthWarning
    interval: 1m
    input_series:
      - { series: 'ceph_health_status{job="ika",instance="a"}', values: 0x9 1x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaHealthWarning",alertstate="firing"})
        eval_time: 41m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaMonitorDown
    interval: 1m
    input_series:
      - { series: 'ceph_mon_quorum_status{job="ika",instance="a",ceph_daemon="mon.b"}', values: 1x9 0x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaMonitorDown",alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaMonitorDiskCritical
    interval: 1m
    input_series:
      - { series: 'ceph_health_detail{job="ika",instance="a",name="MON_DISK_CRIT"}', values: 0x9 1x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaMonitorDiskCritical",alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaOsdDown
    interval: 1m
    input_series:
      - { series: 'ceph_osd_up{job="ika",instance="a",ceph_daemon="osd.1"}', values: 1x9 0x490 }
      - { series: 'ceph_osd_in{job="ika",instance="a",ceph_daemon="osd.1"}', values: 1x500 }
      - { series: 'ceph_osd_up{job="ika",instance="a",ceph_daemon="osd.2"}', values: 0x500 }
      - { series: 'ceph_osd_in{job="ika",instance="a",ceph_daemon="osd.2"}', values: 0x500 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaOsdDown",alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaOsdFlapping
    interval: 1m
    input_series:
      - { series: 'ceph_osd_up{job="ika",instance="a",ceph_daemon="osd.1"}', values: 1x9 0 1 0 1 0 1 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaOsdFlapping",alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaPgsInactive
    interval: 1m
    input_series:
      - { series: 'ceph_pool_metadata{job="ika",instance="a",pool_id="1",name="demo"}', values: 1x500 }
      - { series: 'ceph_pg_total{job="ika",instance="a",pool_id="1"}', values: 32x500 }
      - { series: 'ceph_pg_active{job="ika",instance="a",pool_id="1"}', values: 32x9 30x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaPgsInactive",alertstate="firing"})
        eval_time: 13m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaFileSystemDown
    interval: 1m
    input_series:
      - { series: 'ceph_health_detail{job="ika",instance="a",name="MDS_ALL_DOWN"}', values: 0x9 1x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaFileSystemDown",alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaSlowOperations
    interval: 1m
    input_series:
      - { series: 'ceph_healthcheck_slow_ops{job="ika",instance="a"}', values: 0x9 4x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaSlowOperations",alertstate="firing"})
        eval_time: 13m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaLastCopy
    interval: 1m
    input_series:
      - { series: 'ceph_pool_metadata{job="ika",instance="a",pool_id="1",name="demo"}', values: 1x500 }
      - { series: 'ceph_pool_size{job="ika",instance="a",pool_id="1"}', values: 3x500 }
      - { series: 'ika_pool_fatal_osd_failures{job="ika",instance="a",pool_id="1"}', values: 2x9 1x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaLastCopy",alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaObjectsUnfound
    interval: 1m
    input_series:
      - { series: 'ceph_num_objects_unfound{job="ika",instance="a"}', values: 0x9 3x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaObjectsUnfound",alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaScrubErrors
    interval: 1m
    input_series:
      - { series: 'ceph_pool_metadata{job="ika",instance="a",pool_id="1",name="demo"}', values: 1x500 }
      - { series: 'ceph_pg_inconsistent{job="ika",instance="a",pool_id="1"}', values: 0x9 1x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaScrubErrors",alertstate="firing"})
        eval_time: 16m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaScrubsOverdue
    interval: 1m
    input_series:
      - { series: 'ceph_health_detail{job="ika",instance="a",name="PG_NOT_DEEP_SCRUBBED"}', values: 0x9 1x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaScrubsOverdue",alertstate="firing"})
        eval_time: 371m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaOsdNearFull
    interval: 1m
    input_series:
      - { series: 'ceph_osd_stat_bytes{job="ika",instance="a",ceph_daemon="osd.1"}', values: 100x500 }
      - { series: 'ceph_osd_stat_bytes_used{job="ika",instance="a",ceph_daemon="osd.1"}', values: 85x9 86x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaOsdNearFull",alertstate="firing"})
        eval_time: 16m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaOsdFull
    interval: 1m
    input_series:
      - { series: 'ceph_health_detail{job="ika",instance="a",name="OSD_FULL"}', values: 0x9 1x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaOsdFull",alertstate="firing"})
        eval_time: 11m
        exp_samples: [{ labels: "{}", value: 1 }]
  - name: IkaPoolFillingUp
    interval: 1m
    input_series:
      - { series: 'ceph_pool_metadata{job="ika",instance="a",pool_id="1",name="demo"}', values: 1x500 }
      - { series: 'ika_pool_full_in_seconds{job="ika",instance="a",pool_id="1"}', values: 2000000x9 86400x490 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
      - expr: count(ALERTS{alertname="IkaPoolFillingUp",alertstate="firing"})
        eval_time: 71m
        exp_samples: [{ labels: "{}", value: 1 }]
