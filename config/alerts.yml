# Alert rules for Prometheus: list this file under rule_files in prometheus.yml. docs/metrics.md describes the metrics.
# Severity "page" needs attention now, "ticket" within days. The thresholds are starting points: tune them for your workload.

groups:
  - name: thalweg
    rules:
      # The scrape job for the brokers must be named "thalweg".
      - alert: ThalwegDown
        expr: up{job="thalweg"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is not responding"

      # Where Prometheus discovers its targets, as on Kubernetes, a broker without a pod has no series `up`.
      - alert: ThalwegBrokerMissing
        expr: max by (job) (thalweg_brokers_down) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} brokers that have replicas are down"
          description: "Any broker's status page names them. `thalweg balancer` says whether and when their replicas are restored elsewhere."

      - alert: ThalwegBalancerBlocked
        expr: max by (job) (thalweg_balancer_blocked) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The cluster cannot heal itself"
          description: "`thalweg balancer` names the partitions and the fix."

      - alert: ThalwegBalancerPaused
        expr: max by (job) (thalweg_balancer_paused) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "The balancer is paused, so nothing heals"
          description: "Run `thalweg balancer resume`."

      - alert: ThalwegAbsent
        expr: absent(up{job="thalweg"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Prometheus finds no broker to scrape"

      # Under KRaft no broker is the controller, and all are unready without one.
      - alert: ThalwegNoController
        expr: sum by (job) (thalweg_active_controller) == 0 and max by (job) (thalweg_ready) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "The cluster has no active controller, so no partition fails over"
          description: "Check etcd, ZooKeeper or the KRaft controllers. Each broker's /readyz has the reason."

      - alert: ThalwegNotReady
        expr: thalweg_ready == 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is running but not ready to serve clients"
          description: "The broker is recovering its logs, waiting for etcd, ZooKeeper or the controller, or stuck in shutdown. Check its log."

      - alert: ThalwegOfflinePartitions
        expr: max by (job) (thalweg_offline_partitions) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions are offline: they have no leader and serve no reads or writes"

      - alert: ThalwegTooFewInSync
        expr: thalweg_under_min_isr_partitions > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} rejects acks=all for {{ $value }} partitions that are below min.insync.replicas"

      - alert: ThalwegUnderReplicated
        expr: thalweg_under_replicated_partitions > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} are under-replicated"

      - alert: ThalwegReplicasFallBehind
        expr: thalweg_out_of_sync_replicas > 0 and delta(thalweg_replica_lag_records[15m]) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} are out of sync, and their lag grows"
          description: "The copy will not end. Raise the replication throttle above the produce rate, or check the broker's disk and network."

      - alert: ThalwegRacksNotSpanned
        expr: sum by (job) (thalweg_rack_violating_partitions) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} partitions have several replicas in one rack, and none in another"
          description: "The loss of that rack can stop their producers. Run `thalweg rebalance`."

      - alert: ThalwegCertificateExpires
        expr: |
          thalweg_certificate_expiry_time_seconds - time()
            < clamp_max((thalweg_certificate_expiry_time_seconds - thalweg_certificate_start_time_seconds) / 4, 30 * 86400)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} is due for renewal"
          description: "Renew it in the same file. If that is done, look for event=tls_reload_failed in the broker's log."

      - alert: ThalwegCertificateAboutToExpire
        expr: |
          thalweg_certificate_expiry_time_seconds - time()
            < clamp_max((thalweg_certificate_expiry_time_seconds - thalweg_certificate_start_time_seconds) / 10, 2 * 86400)
        labels: {severity: page}
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} has expired, or is about to"
          description: "Clients and other brokers refuse an expired certificate. Renew it in the same file."

      - alert: ThalwegLoginsFail
        expr: rate(thalweg_failed_logins_total[5m]) > 0.1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing SASL logins"
          description: "The broker's log names the users and their addresses."

      # A TCP health check of a TLS listener counts as a failed handshake too.
      - alert: ThalwegHandshakesFail
        expr: rate(thalweg_failed_handshakes_total[5m]) > 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "TLS handshakes with {{ $labels.instance }} keep failing"
          description: "The broker's log has the cause and the client's address, with event=connection_closed."

      - alert: ThalwegDiskFull
        expr: max_over_time(thalweg_disk_full[2m]) == 1
        labels: {severity: page}
        annotations:
          summary: "The disk of {{ $labels.directory }} on {{ $labels.instance }} is full, and refuses records"
          description: "Shorten the retention of the largest topics, delete records, or enlarge the disk. Writes resume by themselves."

      - alert: ThalwegDirectoryFailed
        expr: thalweg_directory_failed == 1
        labels: {severity: page}
        annotations:
          summary: "Log directory {{ $labels.directory }} on {{ $labels.instance }} is offline"
          description: "After a disk error the directory stays offline until a restart. Repair or replace the disk, then restart the broker."

      - alert: ThalwegDiskSlow
        expr: max_over_time(thalweg_disk_slow[2m]) == 1
        for: 3m
        labels: {severity: page}
        annotations:
          summary: "The disk of {{ $labels.directory }} on {{ $labels.instance }} hangs or crawls"
          description: "Commits take 250 ms or longer. In a cluster, other brokers take over where they can. Check the volume and its limits."

      - alert: ThalwegShardStuck
        expr: thalweg_shard_stuck == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.instance }} is not responding"

      - alert: ThalwegDiskFillsUp
        expr: thalweg_disk_free_bytes / thalweg_disk_size_bytes < 0.1 or predict_linear(thalweg_disk_free_bytes[6h], 86400) < 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "The disk of {{ $labels.directory }} on {{ $labels.instance }} is almost full, or will be within a day"
          description: "A broker rejects writes when its disk is full. Shorten the retention of the largest topics, or add a disk."

      - alert: ThalwegEtcdUnreachable
        expr: max by (job, instance) (thalweg_etcd_up) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot use any member of etcd"
          description: "Without etcd, no partition fails over. The broker's status page has the cause."

      - alert: ThalwegEtcdMemberDown
        expr: min by (job, member) (thalweg_etcd_up) == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "A broker cannot use the etcd member {{ $labels.member }}"

      - alert: ThalwegEtcdRefused
        expr: thalweg_etcd_refused == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} refuses an etcd that was restored, or lacks its cluster"
          description: "The broker's log and status page name the fix."

      - alert: ThalwegEtcdAlarm
        expr: max by (job, alarm) (thalweg_etcd_alarm) == 1
        labels: {severity: page}
        annotations:
          summary: "etcd has the alarm {{ $labels.alarm }}, and refuses writes"
          description: "No leader can be elected and no broker can start. The status page names the fix."

      - alert: ThalwegEtcdFillsUp
        expr: max by (job, member) (thalweg_etcd_database_bytes / thalweg_etcd_quota_bytes) >= 0.8
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The database of etcd at {{ $labels.member }} has reached {{ $value | humanizePercentage }} of its quota"
          description: "Compact and defragment it as in docs/etcd.md, or raise --quota-backend-bytes."

      # Even idle brokers write to etcd, so every compaction raises this revision.
      - alert: ThalwegEtcdNotCompacted
        expr: max by (job) (thalweg_etcd_compacted_revision) == max by (job) (thalweg_etcd_compacted_revision offset 26h)
        labels: {severity: ticket}
        annotations:
          summary: "etcd has not been compacted for more than a day"
          description: "Its database grows until it is full. Start etcd with --auto-compaction-retention=1h."

      - alert: ThalwegUploadsFallBehind
        expr: thalweg_remote_copy_lag_seconds > 900
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "A segment on {{ $labels.instance }} has waited {{ $value | humanizeDuration }} for its upload to tiered storage"
          description: "Segments stay on the disk until they are uploaded, so it fills up. The status page has the last error, and `thalweg doctor --config` tests the store."

      - alert: ThalwegRefusesRecords
        expr: sum by (job, instance, error) (rate(thalweg_refused_partitions_total{api="Produce", error!="NOT_LEADER_OR_FOLLOWER"}[5m])) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} rejects Produce requests with {{ $labels.error }}"

      - alert: ThalwegSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, directory, le) (rate(thalweg_disk_write_duration_seconds_bucket[5m]))) > 0.1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "The p99 write latency of {{ $labels.directory }} on {{ $labels.instance }} is {{ $value | humanizeDuration }}"

      - alert: ThalwegCoreBusy
        expr: rate(thalweg_shard_busy_seconds_total[5m]) > 0.9
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.instance }} is saturating its CPU core"

      - alert: ThalwegGroupFallsBehind
        expr: thalweg_group_lag_records > 10000 and delta(thalweg_group_lag_records[15m]) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "Consumer group {{ $labels.group }} has a growing lag of {{ $value }} records on {{ $labels.topic }}"

      - alert: ThalwegGroupLagUnknown
        expr: thalweg_group_offsets_without_lag > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not know the lag of {{ $value }} committed offsets"
          description: "ThalwegGroupFallsBehind cannot fire for the groups in thalweg_group_lag_unknown_partitions. Check that the partitions' leaders are reachable, and that brokers may describe the topics."
