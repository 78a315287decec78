# Alerts for Prometheus. Restarts, memory and claims need the metrics of kube-state-metrics and of kubelet.
groups:
  - name: quoin-machine
    rules:
      - alert: QuoinDiskFilling
        expr: quoin_storage_node_used_bytes / quoin_storage_node_capacity_bytes > 0.85
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The disk of {{ $labels.pod }} is {{ $value | humanizePercentage }} full. Add storage, or trim volumes.
      - alert: QuoinFilesystemFull
        expr: quoin_storage_node_filesystem_full > 0 or quoin_manager_filesystem_full > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Other programs have filled the filesystem of {{ $labels.pod }} on {{ $labels.node }}.
      - alert: QuoinDiskDamagesData
        expr: increase(quoin_storage_node_damage_found_total[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.pod }} returned damaged data. Replace it if that happens again.
      - alert: QuoinDiskNearlyFull
        expr: quoin_manager_disk_free_ratio < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Only {{ $value | humanizePercentage }} of the disk of {{ $labels.storage_node }} is free. Add storage, trim
            volumes, or see what else uses its filesystem.
      # Only the leader has this figure, and a new one needs a moment to work it out.
      - alert: QuoinPoolFullSoon
        expr: min by (pool) (min_over_time(quoin_manager_pool_full_in_seconds[3m])) < 7 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The disks in pool {{ $labels.pool }} will be full in {{ $value | humanizeDuration }}, if they go on filling
            at this rate. Add storage, or see what `quoin df` shows.
      - alert: QuoinStorageNodeAway
        expr: (quoin_manager_nodes - quoin_manager_nodes_online > 0) and quoin_manager_raft_is_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A storage node is unreachable or revoked. `quoin status` names it, and says what to do.
      - alert: QuoinStorageNodeFaulty
        expr: quoin_manager_nodes_faulty > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A storage node is reachable but faulty. `quoin status` names it and the cause.
      - alert: QuoinClockWrong
        expr: quoin_manager_wrong_clocks > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A manager's clock is wrong, and tokens and schedules may go by it. `quoin status` names it.
  - name: quoin-process
    rules:
      - alert: QuoinProcessDown
        expr: up{job="quoin-metrics"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The container {{ $labels.container }} of {{ $labels.pod }} does not answer.
      - alert: QuoinProcessRestarting
        expr: increase(kube_pod_container_status_restarts_total{namespace="quoin-system", pod=~"quoin-.*"}[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: The container {{ $labels.container }} of {{ $labels.pod }} keeps restarting.
      - alert: QuoinMemoryHigh
        expr: |-
          max by (pod, container) (container_memory_rss{namespace="quoin-system", pod=~"quoin-.*", container!=""})
          > (
            0.9 * max by (pod, container) (
              kube_pod_container_resource_limits{namespace="quoin-system", resource="memory"}
            )
            or 4 * 2^30 * group by (pod, container) (container_memory_rss{namespace="quoin-system"})
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A container of {{ $labels.pod }} uses over 90 % of its memory limit, or 4 GiB if it has none.
  - name: quoin-volume
    rules:
      - alert: QuoinWritesWaiting
        expr: quoin_gateway_volumes_unavailable > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            Volumes on {{ $labels.node }} have lost a majority of their copies. `quoin status` says what to start.
      - alert: QuoinDisksNotServed
        expr: quoin_csi_devices{state!="serving"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Disks on {{ $labels.node }} are in the state {{ $labels.state }}. Check Quoin's pods there.
      - alert: QuoinCopiesMissing
        expr: quoin_gateway_replicas_missing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Volumes on {{ $labels.node }} are missing copies. Another failure may block their writes.
      - alert: QuoinCopiesNotRebuilt
        expr: max(quoin_manager_lost_copies) > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: Lost copies have not been rebuilt. `quoin status` says why.
      - alert: QuoinDamageNotRepaired
        expr: quoin_storage_node_damaged_extents > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Data on {{ $labels.pod }} is damaged, and no good copy is reachable.
      # This goes by the volume's driver, because a restored or imported claim may have any class.
      - record: quoin:writable_claims
        expr: |-
          group by (namespace, persistentvolumeclaim) (
            kube_persistentvolumeclaim_info and on (volumename) label_replace(
              kube_persistentvolume_info{csi_driver="csi.quoin.io"}, "volumename", "$1", "persistentvolume", "(.+)"
            )
          )
          and on (namespace, persistentvolumeclaim) kube_persistentvolumeclaim_access_mode{access_mode!="ReadOnlyMany"}
      # Blocks that are reserved for root count as neither used nor available. A block claim reports 0 for both.
      - alert: QuoinClaimNearlyFull
        expr: |-
          max by (namespace, persistentvolumeclaim) (
            kubelet_volume_stats_used_bytes / (kubelet_volume_stats_used_bytes + kubelet_volume_stats_available_bytes)
          ) > 0.9
          and on (namespace, persistentvolumeclaim) quoin:writable_claims
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is {{ $value | humanizePercentage }}
            full. Raise its size, or delete files.
      - alert: QuoinClaimLacksInodes
        expr: |-
          max by (namespace, persistentvolumeclaim) (kubelet_volume_stats_inodes_used / kubelet_volume_stats_inodes) > 0.9
          and on (namespace, persistentvolumeclaim) quoin:writable_claims
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has used
            {{ $value | humanizePercentage }} of its inodes. Raise its size, or delete files.
  - name: quoin-service
    rules:
      - alert: QuoinNoLeader
        expr: absent(quoin_manager_raft_has_leader == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The managers have no leader. Volumes cannot be created, attached or failed over.
      - alert: QuoinAttachesFailing
        expr: |-
          sum by (method, node) (
            rate(quoin_csi_calls_total{method=~"(?i).*(publish|stage)Volume", code!="Ok"}[5m])
          ) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The call {{ $labels.method }} keeps failing on {{ $labels.node }}. The pods' events say why.
      - alert: QuoinProvisioningFailing
        expr: |-
          sum by (method, node) (
            rate(quoin_csi_calls_total{method=~"(Create|Delete|.*Expand)Volume", code!="Ok"}[5m])
          ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The call {{ $labels.method }} keeps failing. The claims' events say why.
      - alert: QuoinSnapshotsFailing
        expr: |-
          sum by (method, node) (
            rate(quoin_csi_calls_total{method=~"CreateSnapshot", code!="Ok"}[5m])
          ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Snapshots keep failing, so scheduled snapshots and backups may be late.
      # Volumes that are skipped because they had no clients do not count towards the age. A new leader needs a minute
      # or two to find an old snapshot again, which must not end the alert.
      - alert: QuoinPolicyLate
        expr: |-
          max by (policy) (max_over_time(quoin_manager_policy_snapshot_age_seconds[3m]))
            > max by (policy) (max_over_time(quoin_manager_policy_interval_seconds[3m])) + 600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            A volume has had no snapshot of policy {{ $labels.policy }} for {{ $value | humanizeDuration }}.
            `quoin policy show {{ $labels.policy }}` says why.
      # A backup counts from its snapshot, but only once it is complete. Its upload may take an interval, up to six hours.
      - alert: QuoinBackupLate
        expr: |-
          max by (policy) (max_over_time(quoin_manager_policy_backup_age_seconds[3m]))
            > max by (policy) (max_over_time(quoin_manager_policy_interval_seconds[3m]))
            + clamp_max(max by (policy) (max_over_time(quoin_manager_policy_interval_seconds[3m])), 6 * 3600)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            A volume's last backup of policy {{ $labels.policy }} is {{ $value | humanizeDuration }} old.
            `quoin policy show {{ $labels.policy }}` says why.
      # Only the leader has the metrics of backups, so these rules look back across an election.
      - alert: QuoinBackupRepositoryUnwritable
        expr: max by (repository) (max_over_time(quoin_manager_backup_repository_unwritable[3m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No mover can write to repository {{ $labels.repository }}, so no backup is made. `quoin status` says why.
      - alert: QuoinBackupReadBackLate
        expr: max by (repository) (max_over_time(quoin_manager_backup_read_back_late[3m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The backups in repository {{ $labels.repository }} are not read back in time. See `quoin backup jobs`.
      - alert: QuoinClaimWithoutVolume
        expr: max(quoin_claims_without_volumes) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} claims are bound to volumes that do not exist. Do not delete them: their events say what to do.
      - alert: QuoinBackupCheckFailed
        expr: max by (repository) (max_over_time(quoin_manager_backup_checks_failed[3m])) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Backups in repository {{ $labels.repository }} are damaged, or cannot be checked. `quoin status` names them.
      - alert: QuoinBackupCheckLate
        expr: max by (repository) (max_over_time(quoin_manager_backup_checks_late[3m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The checks of backups in repository {{ $labels.repository }} are overdue. Add movers, or check less often.
      - alert: QuoinBackupDrillFailed
        expr: max by (repository) (max_over_time(quoin_manager_backup_drills_failed[3m])) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Backups in repository {{ $labels.repository }} have failed their drills. `quoin status` says why.
      - alert: QuoinBackupDrillLate
        expr: max by (repository) (max_over_time(quoin_manager_backup_drills_late[3m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The drills of backups in repository {{ $labels.repository }} are overdue. Check the timer or CronJob that
            runs `quoin backup drill --policy`.
      - alert: QuoinBackupCollectionBlocked
        expr: max by (repository) (max_over_time(quoin_manager_backup_collections_blocked[3m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Deleted backups in repository {{ $labels.repository }} keep their space. `quoin status` says why.
      # The second site has these two, so they also fire when the first one is lost.
      - alert: QuoinStandbyBehind
        expr: |-
          max by (volume) (max_over_time(quoin_manager_standby_behind_seconds[3m]))
            > max by (volume) (max_over_time(quoin_manager_standby_behind_max_seconds[3m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The data of standby {{ $labels.volume }} is {{ $value | humanizeDuration }} old. See `quoin standby list`,
            and the other site.
      - alert: QuoinStandbyStuck
        expr: max(max_over_time(quoin_manager_standbys_stuck[3m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Standbys cannot copy new backups. `quoin standby list` says why.
      - alert: QuoinVolumePromotedElsewhere
        expr: max(max_over_time(quoin_manager_volumes_promoted_elsewhere[3m])) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            Another site has taken over volumes that still admit clients here, so both may be written. `quoin status`
            names them.
      - alert: QuoinFailoverHeld
        expr: max(quoin_failover_nodes{state="held"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Machines are silent, but their pods are not moved, because the network may be at fault.
      - alert: QuoinOperatorFailing
        expr: sum by (task) (rate(quoin_operator_errors_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The operator's task {{ $labels.task }} keeps failing. Its log says why.
