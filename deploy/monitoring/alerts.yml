# Prometheus alert rules for ika. Give each cluster a scrape job of its own. Test: promtool test rules alerts.test.yml
groups:
  - name: ika-availability
    rules:
      - alert: IkaNoActiveManager
        expr: >-
          max by (job) (ika_mgr_active) == 0 or (max by (job) (up) == 0 and max by (job) (max_over_time(ika_mgr_active[1d])))
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No manager is active or reachable"
          description: "All other alerts are blind. Clients are not affected. Check `ika mgr stat`."
      - alert: IkaQuorumLost
        expr: >-
          max by (job) (ika_mgr_reaches_quorum) == 0
        labels: { severity: critical }
        annotations:
          summary: "No manager reaches a monitor quorum"
          description: "New clients cannot connect, and all other metrics are stale. Start the missing monitors."
      - alert: IkaHealthError
        expr: >-
          ceph_health_status == 2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The cluster reports HEALTH_ERR"
          description: "Run `ika why`."
      - alert: IkaHealthWarning
        expr: >-
          ceph_health_status == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The cluster reports HEALTH_WARN"
          description: "Run `ika why`."
      - alert: IkaMonitorDown
        expr: >-
          ceph_mon_quorum_status == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.ceph_daemon }} is out of quorum"
          description: "Without a majority of monitors, the cluster map cannot change. Check `ika quorum_status`."
      - alert: IkaMonitorDiskCritical
        expr: >-
          ceph_health_detail{name="MON_DISK_CRIT"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A monitor is about to run out of disk space"
          description: "`ika health detail` names the monitor."
      - alert: IkaOsdDown
        expr: >-
          ceph_osd_up == 0 and ceph_osd_in == 1
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.ceph_daemon }} is down"
          description: "Its data is recovered elsewhere once it is marked out. Run `ika why osd N`."
      - alert: IkaOsdFlapping
        expr: >-
          changes(ceph_osd_up[30m]) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.ceph_daemon }} keeps going down and up"
          description: "Check its network and `ika crash ls`."
      - alert: IkaPgsInactive
        expr: >-
          ((ceph_pg_total - ceph_pg_active) > 0) * on (job, instance, pool_id) group_left (name) ceph_pool_metadata
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} PGs of pool {{ $labels.name }} do not serve clients"
          description: "Run `ika pg dump_stuck inactive`."
      - alert: IkaFileSystemDown
        expr: >-
          ceph_health_detail{name="MDS_ALL_DOWN"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A file system has no metadata server"
          description: "Check `ika fs status`."
      - alert: IkaSlowOperations
        expr: >-
          ceph_healthcheck_slow_ops > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} operations have waited for more than 30 s"
          description: "Run `ika why slow`."
  - name: ika-durability
    rules:
      # The metric assumes the worst of a recovering PG, so the recovery after a routine restart is exempt.
      - alert: IkaLastCopy
        expr: >-
          (ika_pool_fatal_osd_failures <= 1 and ceph_pool_size > 1
          unless (ceph_pool_size > 2 and ceph_pg_undersized == 0 and ceph_pg_recovering + ceph_pg_recovery_wait > 0))
          * on (job, instance, pool_id) group_left (name) ceph_pool_metadata
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "One more OSD failure would lose data of pool {{ $labels.name }}"
          description: "`ika durability` names the OSD. Do not stop any OSD."
      - alert: IkaObjectsUnfound
        expr: >-
          ceph_num_objects_unfound > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No running OSD has the latest version of {{ $value }} objects"
          description: "Start the OSDs that are down."
      - alert: IkaScrubErrors
        expr: >-
          (ceph_pg_inconsistent > 0) * on (job, instance, pool_id) group_left (name) ceph_pool_metadata
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} PGs of pool {{ $labels.name }} are inconsistent"
          description: "Run `ika pg ls inconsistent`, then `ika pg repair PGID`."
      - alert: IkaScrubsOverdue
        expr: >-
          ceph_health_detail{name="PG_NOT_DEEP_SCRUBBED"} == 1
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "Deep scrubs are overdue"
          description: "Check the flags noscrub and nodeep-scrub."
  - name: ika-capacity
    rules:
      - alert: IkaOsdNearFull
        expr: >-
          ceph_osd_stat_bytes_used / ceph_osd_stat_bytes > 0.85
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.ceph_daemon }} is {{ $value | humanizePercentage }} full"
          description: "Add capacity or delete data, and check `ika balancer status`."
      - alert: IkaOsdFull
        expr: >-
          ceph_health_detail{name="OSD_FULL"} == 1
        labels: { severity: critical }
        annotations:
          summary: "An OSD is full, so writes are blocked"
          description: "Deleting data still works."
      - alert: IkaPoolFillingUp
        expr: >-
          (ika_pool_full_in_seconds < 14 * 86400) * on (job, instance, pool_id) group_left (name) ceph_pool_metadata
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Pool {{ $labels.name }} will be full in {{ $value | humanizeDuration }}"
          description: "`ika forecast` names the limit."
