# docs/alerts.md explains each alert. Tested by tests/monitoring/alerts.yml.
groups:
  - name: lockgate
    rules:
      - record: cluster:lockgate_produced_bytes:rate5m
        expr: sum by (cluster) (rate(lockgate_topic_produced_bytes_total[5m]))
      - record: cluster:lockgate_fetched_bytes:rate5m
        expr: sum by (cluster) (rate(lockgate_topic_fetched_bytes_total[5m]))
      - record: api:lockgate_request_duration_seconds:p99
        expr: histogram_quantile(0.99, sum by (cluster, api, le) (rate(lockgate_request_duration_seconds_bucket[5m])))
      - record: group:lockgate_group_lag:sum
        expr: sum by (cluster, group, topic) (lockgate_group_lag)

  - name: lockgate-alerts
    rules:
      # It inhibits the alerts that follow from it, with any Alertmanager. It begins before them, and ends after them.
      - record: lockgate:bucket_outage
        expr: max by (cluster, host, error) (max_over_time(lockgate_bucket_outage_seconds[1m])) > 15
      - alert: LockgateBrokerDown
        expr: up{job="lockgate"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.host }} does not respond"}
      - alert: LockgateNoMetrics
        expr: absent(up{job="lockgate"})
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Prometheus finds no broker"}
      - alert: LockgateBrokerGone
        expr: >-
          max by (cluster) (max_over_time(lockgate_cluster_brokers[10m])) > max by (cluster) (lockgate_cluster_brokers)
          and max by (cluster) (increase(lockgate_cluster_brokers_lost_total[10m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.cluster }} had {{ $value }} brokers ten minutes ago and has fewer now"}
      - alert: LockgateNoController
        expr: sum by (cluster) (lockgate_cluster_controller) != 1 unless on (cluster) lockgate:bucket_outage
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.cluster }} has {{ $value }} controllers"}
      # The epoch of shard 0 also counts controllers between two scrapes, and on brokers that are not scraped.
      # A rolling restart changes the controller at most once for each broker. A restore raises the epoch by about 100,000.
      - alert: LockgateControllerFlapping
        expr: >-
          max by (cluster) (max_over_time(lockgate_shard_leader_epoch{shard="0"}[2m]))
          - min by (cluster) (min_over_time(lockgate_shard_leader_epoch{shard="0"}[10m]))
          > max by (cluster) (max_over_time(lockgate_cluster_brokers[10m])) + 2 < 50000
          unless on (cluster) lockgate:bucket_outage
        labels: {severity: critical}
        annotations: {summary: "The controller of {{ $labels.cluster }} has changed {{ $value }} times in ten minutes"}
      - alert: LockgateCatalogUntrusted
        expr: lockgate_catalog_trusted == 0 unless on (cluster, host) lockgate:bucket_outage
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.host }} receives nothing from the controller and refuses new connections"}
      - alert: LockgateShardUnserved
        expr: sum by (cluster) (lockgate_cluster_shards_unserved) > 0 unless on (cluster) lockgate:bucket_outage
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $value }} shards of {{ $labels.cluster }} have no owner"}
      - alert: LockgateBucketUnavailable
        expr: lockgate:bucket_outage
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.host }} cannot use the bucket: {{ $labels.error }}"}
      # A shard whose write waits is closed and opened again, and has no series meanwhile.
      - alert: LockgateBucketSlow
        expr: max by (cluster, host) (max_over_time(lockgate_shard_undurable_seconds[40s])) > 5 unless on (cluster, host) lockgate:bucket_outage
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.host }} waits {{ $value | humanizeDuration }} for the bucket"}
      - alert: LockgateBucketRequestsFail
        expr: >-
          sum by (cluster, host, kind) (increase(lockgate_bucket_failed_requests_total{kind!="delete"}[6m])) > 0
          unless on (cluster, host) lockgate:bucket_outage
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.kind }} requests of {{ $labels.host }} to the bucket keep failing"}
      - alert: LockgateGarbageNotCollected
        expr: >-
          (sum by (cluster, host) (increase(lockgate_bucket_failed_requests_total{kind="delete"}[15m])) > 0
          or sum by (cluster, host) (increase(lockgate_bucket_requests_total{kind="put"}[1h])) > 100
          and sum by (cluster, host) (increase(lockgate_bucket_requests_total{kind="delete"}[1h])) == 0)
          unless on (cluster, host) lockgate:bucket_outage
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.host }} does not delete unused objects, so the bucket grows"}
      - alert: LockgateRestorePointOld
        expr: lockgate_restore_point_age_seconds > 2 * (lockgate_restore_point_interval_seconds > 0) + 600
        labels: {severity: warning}
        annotations: {summary: "The newest restore point is {{ $value | humanizeDuration }} old"}
      - alert: LockgateBackupCopyOld
        expr: lockgate_backup_copy_age_seconds > lockgate_backup_copy_max_age_seconds
        labels: {severity: warning}
        annotations: {summary: "The newest verified copy in the backup is {{ $value | humanizeDuration }} old"}
      - alert: LockgateShardWaitsForJournal
        # Another controller may report the wait from one moment to the next.
        expr: max by (cluster, shard) (max_over_time(lockgate_shard_waits_for_journal[30s])) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Shard {{ $labels.shard }} of {{ $labels.cluster }} is offline until its journal members return"}
      - alert: LockgateJournalLost
        expr: max by (cluster) (lockgate_journals_lost) > 0
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.cluster }} has given up {{ $value }} journals with their newest records"}
      - alert: LockgateShardDamaged
        expr: lockgate_shards_damaged > 0
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.host }} cannot open {{ $value }} damaged shards"}
      - alert: LockgateObjectsMissing
        expr: lockgate_bucket_missing_objects > 0
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.host }} misses {{ $value }} objects in the bucket"}
      - alert: LockgateRecordsUnreadable
        expr: lockgate_partitions_unreadable > 0
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.host }} cannot read missing or corrupt records in {{ $value }} partitions"}
      - alert: LockgateMergesFailing
        expr: lockgate_merges_failing > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.host }} has {{ $value }} merges that keep failing"}
      - alert: LockgateJournalCopiesMissing
        expr: lockgate_shard_journal_copies < lockgate_shard_journal_copies_wanted
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "The journal of shard {{ $labels.shard }} on {{ $labels.host }} has only {{ $value }} copies"}
      - alert: LockgateSettingsDiffer
        expr: max by (cluster, setting) (lockgate_setting_differs) > 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "Brokers have different values of {{ $labels.setting }}"}
      - alert: LockgateClockSkew
        expr: >-
          abs(lockgate_cluster_clock_skew_seconds) > 20
          or abs(lockgate_clock_timestamp_seconds - timestamp(lockgate_clock_timestamp_seconds)) > 20
        # A broker whose clock is far behind loses its catalog, and the cause has to come first.
        for: 15s
        labels: {severity: warning}
        annotations: {summary: "The clock of {{ $labels.host }} is wrong by {{ $value | humanizeDuration }}"}
      - alert: LockgateDiskFilling
        expr: >-
          predict_linear(lockgate_volume_free_bytes[1h], 4 * 3600) < 0
          and lockgate_volume_free_bytes / lockgate_volume_size_bytes < 0.3
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The data volume of {{ $labels.host }} will be full within four hours"}
      - alert: LockgatePartitionOffline
        expr: lockgate_partitions_offline > 0 unless on (cluster, host) lockgate:bucket_outage
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.host }} has {{ $value }} offline partitions"}
      - alert: LockgateSegmentDamaged
        expr: lockgate_segments_damaged > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.host }} has {{ $value }} damaged segments"}
      - alert: LockgateDiskFull
        expr: (lockgate_volume_free_bytes - lockgate_volume_reserve_bytes) / lockgate_volume_size_bytes < 0.05
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.host }} has {{ $value | humanizePercentage }} of its data volume left for records"}
      - alert: LockgateCertificateFileEnds
        expr: lockgate_broker_problem{kind="certificate"}
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A certificate file on {{ $labels.host }} expires within a week"}
      - alert: LockgateCertificateEnds
        expr: lockgate_certificate_expiry_timestamp_seconds - time() < 86400
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "The certificate of {{ $labels.listener }} on {{ $labels.host }} expires in {{ $value | humanizeDuration }}"}
      - alert: LockgateAuthorityEnds
        expr: min by (cluster) (lockgate_authority_expiry_timestamp_seconds) - time() < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The certificate authority of {{ $labels.cluster }} expires in {{ $value | humanizeDuration }}"}
      # Scrapes over TLS fail once the CA has expired.
      - alert: LockgateAuthorityInvalid
        expr: >-
          min by (cluster) (lockgate_authority_expiry_timestamp_seconds
          or last_over_time(lockgate_authority_expiry_timestamp_seconds[1d]) and up == 0) < time()
          or max by (cluster) (lockgate_authority_valid_from_timestamp_seconds) > time()
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The certificate authority of {{ $labels.cluster }} has expired or is not valid yet"}
      - alert: LockgateAuthenticationFailures
        expr: sum by (cluster) (rate(lockgate_authentication_failures_total[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $value | humanize }} authentications per second fail in {{ $labels.cluster }}"}
      - alert: LockgateRecordsRefused
        expr: increase(lockgate_topic_refused_batches_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Records for {{ $labels.topic }} are refused"}
      - alert: LockgateRecordsArriveExpired
        expr: increase(lockgate_topic_expired_records_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Records for {{ $labels.topic }} arrive already expired"}
      - alert: LockgateGroupRebalancing
        expr: increase(lockgate_group_rebalances_total[10m]) >= 3
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "The group {{ $labels.group }} keeps rebalancing"}
      # The series of a group are missing for some seconds after a failover, which must not begin a wait again.
      - record: partition:lockgate_group_unread_since:timestamp
        expr: >-
          min by (cluster, group, topic, partition) (timestamp(lockgate_group_lag_seconds) - lockgate_group_lag_seconds)
          unless on (cluster, group, topic, partition) lockgate_group_uncommitted_lag
      - record: group:lockgate_group_lag_seconds:max
        expr: max by (cluster, group, topic) (lockgate_group_lag_seconds unless lockgate_group_uncommitted_lag)
      # A consumer that hangs leaves its group after max.poll.interval.ms. So a stall is remembered, with its member and the time of its
      # record, until the oldest unread record is a later one.
      - record: partition:lockgate_group_stalled:timestamp
        expr: >-
          (last_over_time(partition:lockgate_group_stalled:timestamp[2m])
          > on (cluster, group, topic, partition) group_left () last_over_time(partition:lockgate_group_unread_since:timestamp[2m]) - 30)
          or on (cluster, group, topic, partition)
          (max by (cluster, group, topic, partition, member) (lockgate_group_stalled_seconds > 180) * 0
          + on (cluster, group, topic, partition) group_left ()
          (partition:lockgate_group_unread_since:timestamp or max by (cluster, group, topic, partition) (lockgate_group_stalled_seconds) * 0)
          unless on (cluster, group) lockgate_group_exempt{alerts="all"})
      - alert: LockgateGroupLags
        expr: partition:lockgate_group_stalled:timestamp unless on (cluster, group) last_over_time(lockgate_group_max_lag_seconds[2m])
        for: 10m
        labels: {severity: warning, reason: stalled}
        annotations: {summary: "The group {{ $labels.group }} makes no progress on {{ $labels.topic }}: its member {{ $labels.member }} is stuck"}
      - alert: LockgateGroupLags
        expr: >-
          last_over_time(group:lockgate_group_lag_seconds:max[2m]) > 300 and deriv(group:lockgate_group_lag_seconds:max[10m]) > 0.02
          and on (cluster, group, topic) last_over_time(lockgate_group_reading[2m])
          unless on (cluster, group, topic) partition:lockgate_group_stalled:timestamp
          unless on (cluster, group) (lockgate_group_max_lag_seconds or lockgate_group_exempt{alerts="all"})
        for: 15m
        labels: {severity: warning, reason: falling_behind}
        annotations: {summary: "The group {{ $labels.group }} keeps falling behind on {{ $labels.topic }}, now by {{ $value | humanizeDuration }}"}
      - alert: LockgateGroupLags
        expr: >-
          last_over_time(group:lockgate_group_lag_seconds:max[2m])
          > on (cluster, group) group_left () max by (cluster, group) (last_over_time(lockgate_group_max_lag_seconds[2m]))
        for: 3m
        labels: {severity: warning, reason: max_lag}
        annotations: {summary: "The group {{ $labels.group }} is behind on {{ $labels.topic }} by {{ $value | humanizeDuration }}, above its alert.max.lag.ms"}
      - alert: LockgateGroupLags
        expr: >-
          last_over_time(group:lockgate_group_lag_seconds:max[2m]) > 300 and deriv(group:lockgate_group_lag_seconds:max[10m]) > 0.02
          unless on (cluster, group, topic) last_over_time(lockgate_group_reading[2m])
          unless on (cluster, group, topic) partition:lockgate_group_stalled:timestamp
          unless on (cluster, group) (last_over_time(lockgate_group_max_lag_seconds[2m]) or last_over_time(lockgate_group_exempt[2m]))
        for: 15m
        labels: {severity: warning, reason: no_members}
        annotations: {summary: "The group {{ $labels.group }} has no member that reads {{ $labels.topic }}, and is behind by {{ $value | humanizeDuration }}"}
      - alert: LockgateGroupLags
        expr: max by (cluster, group) (lockgate_group_overdue)
        for: 3m
        labels: {severity: warning, reason: never_ran}
        annotations: {summary: "The group {{ $labels.group }} has had no members and no offsets for longer than its alert.max.lag.ms"}
      # For records without a timestamp.
      - alert: LockgateGroupLags
        expr: >-
          last_over_time(group:lockgate_group_lag:sum[2m]) > 1000 and deriv(group:lockgate_group_lag:sum[15m]) > 0
          unless on (cluster, group, topic) (lockgate_group_reading or last_over_time(group:lockgate_group_lag_seconds:max[2m]))
          unless on (cluster, group) (lockgate_group_max_lag_seconds or lockgate_group_exempt)
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The group {{ $labels.group }} is behind on {{ $labels.topic }} by {{ $value | humanize }} records"}
      - alert: LockgateGroupNotCommitting
        expr: >-
          sum by (cluster, group, topic) (last_over_time(lockgate_group_uncommitted_lag[1m])) > 1000
          unless on (cluster, group) last_over_time(lockgate_group_exempt{alerts="all"}[1m])
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The group {{ $labels.group }} commits nothing in partitions of {{ $labels.topic }}"}
      - alert: LockgateGroupNearRetention
        expr: >-
          max by (cluster, group, topic) (lockgate_group_retention_used_ratio) > 0.8
          unless on (cluster, group, topic) lockgate_group_catching_up == 1
          unless on (cluster, group) lockgate_group_exempt{alerts="all"}
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Retention will soon delete records of {{ $labels.topic }} that {{ $labels.group }} has not read"}
      - alert: LockgateGroupLostRecords
        expr: >-
          sum by (cluster, group, topic) (increase(lockgate_group_lost_records_total[30m])) > 0
          unless on (cluster, group) last_over_time(lockgate_group_exempt{alerts="all"}[30m])
        labels: {severity: warning}
        annotations: {summary: "Records of {{ $labels.topic }} were deleted before {{ $labels.group }} read them"}
      - alert: LockgateGroupsOmitted
        expr: lockgate_group_series_omitted > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.host }} omits {{ $value }} time series of groups"}
      - alert: LockgateShareRecordStuck
        expr: max by (cluster, group, topic) (lockgate_share_oldest_open_record_seconds) > 600
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The share group {{ $labels.group }} has not finished a record of {{ $labels.topic }} for {{ $value | humanizeDuration }}"}
      - alert: LockgateShareRecordsDiscarded
        # increase() misses records that were discarded before the first scrape of the series.
        expr: >-
          count by (cluster, group, topic) (increase(lockgate_share_discarded_records_total[15m]) > 0
          or (lockgate_share_discarded_records_total > 0 unless lockgate_share_discarded_records_total offset 15m))
        labels: {severity: warning}
        annotations: {summary: "The share group {{ $labels.group }} has given up records of {{ $labels.topic }} without dead letters"}
      - alert: LockgateDeadLettersWait
        expr: sum by (cluster, group, topic) (lockgate_share_dead_letters_pending > 0 unless increase(lockgate_share_dead_letters_total[5m]) > 0)
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "The share group {{ $labels.group }} cannot store {{ $value }} dead letters of {{ $labels.topic }}"}
      - alert: LockgateTransactionOpen
        expr: max by (cluster) (lockgate_oldest_open_transaction_seconds) > 300
        labels: {severity: warning}
        annotations: {summary: "A transaction has been open for {{ $value | humanizeDuration }}"}
      - alert: LockgateTransactionsTimeOut
        expr: sum by (cluster) (increase(lockgate_transactions_timed_out_total[15m])) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.cluster }} aborted transactions after their timeout"}
      - alert: LockgateForwardingFails
        expr: lockgate_broker_problem{kind="listener"}
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.host }} cannot forward clients to another broker"}
      - alert: LockgateConnectionsRefused
        expr: sum by (cluster, host, listener) (rate(lockgate_connections_refused_total[5m])) > 0 unless on (cluster, host) lockgate:bucket_outage
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.host }} refuses connections on {{ $labels.listener }} because of a limit"}
      # The brokers agree on the limits of the cluster, so only the highest use counts.
      - alert: LockgateLimitNear
        expr: max by (cluster, limit) (lockgate_limit_used / lockgate_limit_max) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.cluster }} uses {{ $value | humanizePercentage }} of its limit of {{ $labels.limit }}"}
      - alert: LockgateNamespaceLimitNear
        expr: max by (cluster, prefix, limit) (lockgate_namespace_used / lockgate_namespace_max) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.prefix }} uses {{ $value | humanizePercentage }} of its {{ $labels.limit }}"}
      - alert: LockgateTokenKeysExpire
        expr: min by (cluster, issuer) (lockgate_token_keys_left_seconds)
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The keys of {{ $labels.issuer }} cannot be read, and expire in {{ $value | humanizeDuration }}"}
      - alert: LockgateBackPressure
        expr: sum by (cluster, host) (rate(lockgate_back_pressure_seconds_total[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Producers wait at {{ $labels.host }}, because the bucket or the merges do not keep up"}
      - alert: LockgateMoveStuck
        expr: >-
          max by (cluster) (lockgate_partition_moves_in_progress) > 0
          unless sum by (cluster) (increase(lockgate_partition_moves_total[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $value }} moves of partitions do not end in {{ $labels.cluster }}"}
      - alert: LockgateSchemaRegistryFailing
        expr: sum by (cluster, host) (rate(lockgate_schema_registry_requests_total{status=~"50[0234]"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The schema registry at {{ $labels.host }} fails requests"}
      # The role `connect` gives these two metrics to the node exporter. Each worker reports all connectors.
      - alert: LockgateConnectTaskFailed
        expr: max by (connector) (lockgate_connect_tasks{state="failed"} or lockgate_connect_connectors{state="failed"})
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The connector {{ $labels.connector }} or one of its tasks has failed"}
      # A producer asks for a deleted topic for five more minutes, without waiting for it.
      - alert: LockgateConnectTaskStalled
        expr: max by (connector) (lockgate_connect_stalled_tasks) > 0
        for: 10m
        labels: {severity: critical}
        annotations: {summary: "A task of the connector {{ $labels.connector }} waits for a topic that does not exist"}
      - alert: LockgateConnectDown
        expr: max by (host) (lockgate_connect_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The Connect worker on {{ $labels.host }} is not healthy"}
      - alert: LockgateLogsNotKept
        expr: >-
          (sum by (cluster, host) (increase(lockgate_log_dropped_entries_total{kind="change"}[30m])) > 0
          or sum by (cluster, host) (increase(lockgate_log_upload_failures_total[5m])) > 0)
          unless on (cluster, host) lockgate:bucket_outage
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.host }} cannot keep its log or audit log in the bucket"}
      # A paused mirror counts too: it protects nothing.
      - alert: LockgateMirrorLagging
        expr: max by (cluster, mirror) (lockgate_mirror_lag_seconds) > 300
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The mirror {{ $labels.mirror }} is behind its source by {{ $value | humanizeDuration }}"}
      - alert: LockgateMirrorStopped
        expr: sum by (cluster, mirror) (lockgate_mirror_partitions{state="stopped"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The mirror {{ $labels.mirror }} has stopped {{ $value }} partitions"}
      - alert: LockgateMirrorLostRecords
        expr: sum by (cluster, mirror) (increase(lockgate_mirror_lost_offsets_total[30m])) > 0
        labels: {severity: warning}
        annotations: {summary: "The source of the mirror {{ $labels.mirror }} has deleted records before they were copied"}
      - alert: LockgateMirrorNotReady
        expr: >-
          max by (cluster, mirror, reason) (lockgate_mirror_problems) > 0
          or label_replace(max by (cluster, mirror) (lockgate_mirror_lag_seconds) > 300, "reason", "lag", "", "")
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The standby of the mirror {{ $labels.mirror }} is not ready: {{ $labels.reason }}"}
      - alert: LockgateRestarts
        expr: changes(process_start_time_seconds{job="lockgate"}[15m]) > 2
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.host }} has restarted {{ $value }} times in a quarter of an hour"}

  - name: hosts
    rules:
      # A machine whose broker responds, and whose node exporter has not responded for a day or ever, counts as one without exporter.
      - alert: HostDown
        expr: >-
          up{job="node"} == 0 unless on (cluster, host)
          (up{job="lockgate"} == 1 unless on (cluster, host) max_over_time(up{job="node"}[1d]) == 1)
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The machine {{ $labels.host }} does not respond"}
      # This alert and the next use the broker's figures for machines without a node exporter.
      - alert: HostDiskFull
        expr: >-
          node_filesystem_avail_bytes{fstype!~"tmpfs|overlay|squashfs", mountpoint=~"/|/var/lib/prometheus"}
          / node_filesystem_size_bytes < 0.1
          or label_replace(lockgate_machine_root_free_bytes / lockgate_machine_root_size_bytes, "mountpoint", "/", "", "") < 0.1
          unless on (cluster, host) up{job="node"} == 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.host }} has {{ $value | humanizePercentage }} of {{ $labels.mountpoint }} left"}
      - alert: HostMemoryShort
        expr: >-
          node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes < 0.05
          or lockgate_machine_memory_available_bytes / lockgate_machine_memory_size_bytes < 0.05
          unless on (cluster, host) up{job="node"} == 1
          or lockgate_cgroup_memory_available_bytes / lockgate_cgroup_memory_limit_bytes < 0.05
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.host }} has {{ $value | humanizePercentage }} of its memory left"}
