# For `promtool test rules`. Each series that must raise an alert has a neighbour that must not.
rule_files: [../quoin/files/rules.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'quoin_storage_node_used_bytes{pod="bad"}', values: 86+0x20}
      - {series: 'quoin_storage_node_used_bytes{pod="good"}', values: 85+0x15 99+0x4}
      - {series: 'quoin_storage_node_capacity_bytes{pod="bad"}', values: 100+0x20}
      - {series: 'quoin_storage_node_capacity_bytes{pod="good"}', values: 100+0x20}
      - {series: 'quoin_manager_disk_free_ratio{pod="bad"}', values: 0.09+0x20}
      - {series: 'quoin_manager_disk_free_ratio{pod="good"}', values: 0.1+0x20}
      # A follower counts no node as online.
      - {series: 'quoin_manager_nodes{pod="bad"}', values: 3+0x20}
      - {series: 'quoin_manager_nodes{pod="good"}', values: 3+0x20}
      - {series: 'quoin_manager_nodes_online{pod="bad"}', values: 2+0x20}
      - {series: 'quoin_manager_nodes_online{pod="good"}', values: 0+0x20}
      - {series: 'quoin_manager_nodes_faulty{pod="bad"}', values: 1+0x20}
      - {series: 'quoin_manager_nodes_faulty{pod="good"}', values: 0+0x17 1+0x2}
      - {series: 'quoin_manager_wrong_clocks{pod="bad"}', values: 1+0x20}
      - {series: 'quoin_manager_wrong_clocks{pod="good"}', values: 0+0x17 1+0x2}
      - {series: 'quoin_manager_raft_is_leader{pod="bad"}', values: 1+0x20}
      - {series: 'quoin_manager_raft_is_leader{pod="good"}', values: 0+0x20}
      - {series: quoin_manager_raft_has_leader, values: 1+0x20}
      - {series: 'container_memory_rss{namespace="quoin-system",pod="quoin-bad",container="a"}', values: 5e9+0x20}
      - {series: 'container_memory_rss{namespace="quoin-system",pod="quoin-good",container="a"}', values: 5e9+0x20}
      - series: >-
          kube_pod_container_resource_limits{namespace="quoin-system",pod="quoin-good",container="a",resource="memory"}
        values: 8e9+0x20
      - {series: 'quoin_gateway_volumes_unavailable{pod="bad"}', values: 0+0x18 1 1}
      - {series: 'quoin_gateway_volumes_unavailable{pod="good"}', values: 0+0x19 1}
      - {series: 'quoin_csi_calls_total{node="bad",method="NodeStageVolume",code="Internal"}', values: 0+1x20}
      - {series: 'quoin_csi_calls_total{node="good",method="NodeStageVolume",code="Internal"}', values: 0+0x15 1+0x4}
      - {series: 'quoin_csi_calls_total{node="good",method="NodeStageVolume",code="Ok"}', values: 0+1x20}
    promql_expr_test:
      - expr: count by (alertname, pod, node) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QuoinDiskFilling",pod="bad"}', value: 1}
          - {labels: '{alertname="QuoinDiskNearlyFull",pod="bad"}', value: 1}
          - {labels: '{alertname="QuoinStorageNodeAway",pod="bad"}', value: 1}
          - {labels: '{alertname="QuoinStorageNodeFaulty",pod="bad"}', value: 1}
          - {labels: '{alertname="QuoinClockWrong",pod="bad"}', value: 1}
          - {labels: '{alertname="QuoinMemoryHigh",pod="quoin-bad"}', value: 1}
          - {labels: '{alertname="QuoinWritesWaiting",pod="bad"}', value: 1}
          - {labels: '{alertname="QuoinAttachesFailing",node="bad"}', value: 1}
      # All series have ended, as if no manager ran.
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="QuoinNoLeader"}', value: 1}]
  - interval: 1m
    input_series:
      # The leader changes on the way.
      - {series: 'quoin_manager_pool_full_in_seconds{pool="bad",pod="a"}', values: 600000+0x7 stale}
      - {series: 'quoin_manager_pool_full_in_seconds{pool="bad",pod="b"}', values: _x9 600000+0x5}
      - {series: 'quoin_manager_pool_full_in_seconds{pool="good",pod="b"}', values: 610000+0x14}
    promql_expr_test:
      - expr: count by (alertname, pool) (ALERTS{alertstate="firing",pool!=""})
        eval_time: 14m
        exp_samples: [{labels: '{alertname="QuoinPoolFullSoon",pool="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'quoin_manager_policy_backup_age_seconds{policy="skipping"}', values: 300+60x70}
      - {series: 'quoin_manager_policy_interval_seconds{policy="skipping"}', values: 300+0x70}
      - {series: 'quoin_manager_policy_backup_age_seconds{policy="frequent"}', values: 590+0x70}
      - {series: 'quoin_manager_policy_interval_seconds{policy="frequent"}', values: 300+0x70}
      - {series: 'quoin_manager_policy_backup_age_seconds{policy="stuck"}', values: 108000+60x70}
      - {series: 'quoin_manager_policy_interval_seconds{policy="stuck"}', values: 86400+0x70}
      - {series: 'quoin_manager_policy_backup_age_seconds{policy="uploading"}', values: 100000+60x70}
      - {series: 'quoin_manager_policy_interval_seconds{policy="uploading"}', values: 86400+0x70}
      - {series: 'quoin_manager_backup_checks_failed{repository="bad"}', values: 0+0x68 1 1}
      - {series: 'quoin_manager_backup_checks_failed{repository="good"}', values: 1+0x20 0+0x49}
      - {series: 'quoin_manager_backup_checks_late{repository="bad"}', values: 2+0x70}
      - {series: 'quoin_manager_backup_checks_late{repository="good"}', values: 0+0x40 2+0x29}
      - {series: 'quoin_manager_backup_drills_failed{repository="bad"}', values: 0+0x68 1 1}
      - {series: 'quoin_manager_backup_drills_failed{repository="good"}', values: 1+0x20 0+0x49}
      - {series: 'quoin_manager_backup_drills_late{repository="bad"}', values: 2+0x70}
      - {series: 'quoin_manager_backup_drills_late{repository="good"}', values: 0+0x40 2+0x29}
      - {series: 'quoin_manager_backup_repository_unwritable{repository="bad"}', values: 0+0x50 1+0x19}
      - {series: 'quoin_manager_backup_repository_unwritable{repository="good"}', values: 0+0x66 1+0x3}
      - {series: 'quoin_manager_backup_read_back_late{repository="bad"}', values: 1+0x70}
      - {series: 'quoin_manager_backup_read_back_late{repository="good"}', values: 0+0x40 1+0x29}
      - {series: quoin_claims_without_volumes, values: 0+0x60 160+0x9}
      # Nobody leads for a minute.
      - {series: 'quoin_manager_backup_collections_blocked{pod="a",repository="bad"}', values: 1+0x29 stale}
      - {series: 'quoin_manager_backup_collections_blocked{pod="b",repository="bad"}', values: _x31 1+0x39}
      - {series: 'quoin_manager_backup_collections_blocked{pod="b",repository="good"}', values: 0+0x70}
    promql_expr_test:
      - expr: count by (alertname, policy, repository) (ALERTS{alertname=~"QuoinBackup.*|QuoinPolicyLate|QuoinClaimWithoutVolume", alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="QuoinBackupLate",policy="skipping"}', value: 1}
          - {labels: '{alertname="QuoinBackupLate",policy="stuck"}', value: 1}
          - {labels: '{alertname="QuoinBackupRepositoryUnwritable",repository="bad"}', value: 1}
          - {labels: '{alertname="QuoinBackupReadBackLate",repository="bad"}', value: 1}
          - {labels: '{alertname="QuoinClaimWithoutVolume"}', value: 1}
          - {labels: '{alertname="QuoinBackupCheckFailed",repository="bad"}', value: 1}
          - {labels: '{alertname="QuoinBackupCheckLate",repository="bad"}', value: 1}
          - {labels: '{alertname="QuoinBackupDrillFailed",repository="bad"}', value: 1}
          - {labels: '{alertname="QuoinBackupDrillLate",repository="bad"}', value: 1}
          - {labels: '{alertname="QuoinBackupCollectionBlocked",repository="bad"}', value: 1}
  - interval: 1m
    input_series:
      # The leader changes after 20 minutes, and the next one first takes the age for the interval.
      - {series: 'quoin_manager_policy_snapshot_age_seconds{pod="a",policy="stuck"}', values: 3600+60x19 stale}
      - {series: 'quoin_manager_policy_snapshot_age_seconds{pod="b",policy="stuck"}', values: _x20 3600 4860+60x9}
      - {series: 'quoin_manager_policy_interval_seconds{pod="a",policy="stuck"}', values: 3600+0x19 stale}
      - {series: 'quoin_manager_policy_interval_seconds{pod="b",policy="stuck"}', values: _x20 3600+0x10}
      - {series: 'quoin_manager_policy_snapshot_age_seconds{policy="daily"}', values: 80000+60x30}
      - {series: 'quoin_manager_policy_interval_seconds{policy="daily"}', values: 86400+0x30}
      - {series: 'quoin_manager_policy_snapshot_age_seconds{policy="unused"}', values: 0+0x30}
      - {series: 'quoin_manager_policy_interval_seconds{policy="unused"}', values: 60+0x30}
      - {series: 'quoin_manager_policy_snapshot_age_seconds{policy="woken"}', values: 0+0x20 9e6 9e6 0+0x8}
      - {series: 'quoin_manager_policy_interval_seconds{policy="woken"}', values: 3600+0x30}
    promql_expr_test:
      - expr: count by (policy) (ALERTS{alertname="QuoinPolicyLate", alertstate="firing"})
        eval_time: 24m
        exp_samples: [{labels: '{policy="stuck"}', value: 1}]
  - interval: 1m
    input_series:
      # The first site is lost, and the leader of the second changes after 22 minutes.
      - {series: 'quoin_manager_standby_behind_seconds{pod="a",volume="orphan"}', values: 0+60x21 stale}
      - {series: 'quoin_manager_standby_behind_seconds{pod="b",volume="orphan"}', values: _x23 1380+60x7}
      - {series: 'quoin_manager_standby_behind_max_seconds{pod="a",volume="orphan"}', values: 900+0x21 stale}
      - {series: 'quoin_manager_standby_behind_max_seconds{pod="b",volume="orphan"}', values: _x23 900+0x7}
      - {series: 'quoin_manager_standby_behind_seconds{volume="nightly"}', values: 90000+60x30}
      - {series: 'quoin_manager_standby_behind_max_seconds{volume="nightly"}', values: 108300+0x30}
      - {series: 'quoin_manager_standby_behind_seconds{volume="final"}', values: 900000+60x30}
      - {series: quoin_manager_standbys_stuck, values: 1+0x4 0+0x5 1+0x19}
      - {series: quoin_manager_volumes_promoted_elsewhere, values: 0+0x28 1 1}
    promql_expr_test:
      - expr: count by (alertname, volume) (ALERTS{alertname=~"QuoinStandby.*|.*Elsewhere", alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: count by (alertname, volume) (ALERTS{alertname=~"QuoinStandby.*|.*Elsewhere", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="QuoinStandbyBehind",volume="orphan"}', value: 1}
          - {labels: '{alertname="QuoinStandbyStuck"}', value: 1}
          - {labels: '{alertname="QuoinVolumePromotedElsewhere"}', value: 1}
  - interval: 1m
    input_series:
      - {series: 'kube_persistentvolume_info{persistentvolume="full-1",csi_driver="csi.quoin.io"}', values: 1+0x10}
      - {series: 'kube_persistentvolumeclaim_info{namespace="a",persistentvolumeclaim="full",volumename="full-1"}', values: 1+0x10}
      - {series: 'kube_persistentvolumeclaim_access_mode{namespace="a",persistentvolumeclaim="full",access_mode="ReadWriteOnce"}', values: 1+0x10}
      - {series: 'kubelet_volume_stats_used_bytes{namespace="a",persistentvolumeclaim="full"}', values: 91+0x10}
      - {series: 'kubelet_volume_stats_available_bytes{namespace="a",persistentvolumeclaim="full"}', values: 9+0x10}
      - {series: 'kubelet_volume_stats_inodes_used{namespace="a",persistentvolumeclaim="full"}', values: 10+0x10}
      - {series: 'kubelet_volume_stats_inodes{namespace="a",persistentvolumeclaim="full"}', values: 100+0x10}
      - {series: 'kube_persistentvolume_info{persistentvolume="files-1",csi_driver="csi.quoin.io"}', values: 1+0x10}
      - {series: 'kube_persistentvolumeclaim_info{namespace="a",persistentvolumeclaim="files",volumename="files-1"}', values: 1+0x10}
      - {series: 'kube_persistentvolumeclaim_access_mode{namespace="a",persistentvolumeclaim="files",access_mode="ReadWriteOncePod"}', values: 1+0x10}
      - {series: 'kubelet_volume_stats_used_bytes{namespace="a",persistentvolumeclaim="files"}', values: 90+0x10}
      - {series: 'kubelet_volume_stats_available_bytes{namespace="a",persistentvolumeclaim="files"}', values: 10+0x10}
      - {series: 'kubelet_volume_stats_inodes_used{namespace="a",persistentvolumeclaim="files"}', values: 91+0x10}
      - {series: 'kubelet_volume_stats_inodes{namespace="a",persistentvolumeclaim="files"}', values: 100+0x10}
      - {series: 'kube_persistentvolume_info{persistentvolume="brief-1",csi_driver="csi.quoin.io"}', values: 1+0x10}
      - {series: 'kube_persistentvolumeclaim_info{namespace="a",persistentvolumeclaim="brief",volumename="brief-1"}', values: 1+0x10}
      - {series: 'kube_persistentvolumeclaim_access_mode{namespace="a",persistentvolumeclaim="brief",access_mode="ReadWriteOnce"}', values: 1+0x10}
      - {series: 'kubelet_volume_stats_used_bytes{namespace="a",persistentvolumeclaim="brief"}', values: 50+0x7 99+0x2}
      - {series: 'kubelet_volume_stats_available_bytes{namespace="a",persistentvolumeclaim="brief"}', values: 50+0x7 1+0x2}
      - {series: 'kube_persistentvolume_info{persistentvolume="block-1",csi_driver="csi.quoin.io"}', values: 1+0x10}
      - {series: 'kube_persistentvolumeclaim_info{namespace="a",persistentvolumeclaim="block",volumename="block-1"}', values: 1+0x10}
      - {series: 'kube_persistentvolumeclaim_access_mode{namespace="a",persistentvolumeclaim="block",access_mode="ReadWriteMany"}', values: 1+0x10}
      - {series: 'kubelet_volume_stats_used_bytes{namespace="a",persistentvolumeclaim="block"}', values: 0+0x10}
      - {series: 'kubelet_volume_stats_available_bytes{namespace="a",persistentvolumeclaim="block"}', values: 0+0x10}
      - {series: 'kubelet_volume_stats_inodes_used{namespace="a",persistentvolumeclaim="block"}', values: 0+0x10}
      - {series: 'kubelet_volume_stats_inodes{namespace="a",persistentvolumeclaim="block"}', values: 0+0x10}
      - {series: 'kube_persistentvolume_info{persistentvolume="snapshot-1",csi_driver="csi.quoin.io"}', values: 1+0x10}
      - {series: 'kube_persistentvolumeclaim_info{namespace="a",persistentvolumeclaim="snapshot",volumename="snapshot-1"}', values: 1+0x10}
      - {series: 'kube_persistentvolumeclaim_access_mode{namespace="a",persistentvolumeclaim="snapshot",access_mode="ReadOnlyMany"}', values: 1+0x10}
      - {series: 'kubelet_volume_stats_used_bytes{namespace="a",persistentvolumeclaim="snapshot"}', values: 99+0x10}
      - {series: 'kubelet_volume_stats_available_bytes{namespace="a",persistentvolumeclaim="snapshot"}', values: 1+0x10}
      - {series: 'kube_persistentvolume_info{persistentvolume="other-1",csi_driver="other.example.net"}', values: 1+0x10}
      - {series: 'kube_persistentvolumeclaim_info{namespace="a",persistentvolumeclaim="other",volumename="other-1"}', values: 1+0x10}
      - {series: 'kube_persistentvolumeclaim_access_mode{namespace="a",persistentvolumeclaim="other",access_mode="ReadWriteOnce"}', values: 1+0x10}
      - {series: 'kubelet_volume_stats_used_bytes{namespace="a",persistentvolumeclaim="other"}', values: 99+0x10}
      - {series: 'kubelet_volume_stats_available_bytes{namespace="a",persistentvolumeclaim="other"}', values: 1+0x10}
      - {series: 'kubelet_volume_stats_inodes_used{namespace="a",persistentvolumeclaim="other"}', values: 99+0x10}
      - {series: 'kubelet_volume_stats_inodes{namespace="a",persistentvolumeclaim="other"}', values: 100+0x10}
      # A claim of the same name in another namespace is not Quoin's.
      - {series: 'kubelet_volume_stats_used_bytes{namespace="b",persistentvolumeclaim="full"}', values: 99+0x10}
      - {series: 'kubelet_volume_stats_available_bytes{namespace="b",persistentvolumeclaim="full"}', values: 1+0x10}
    promql_expr_test:
      - expr: count by (alertname, namespace, persistentvolumeclaim) (ALERTS{alertname=~"QuoinClaim.*", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="QuoinClaimNearlyFull",namespace="a",persistentvolumeclaim="full"}', value: 1}
          - {labels: '{alertname="QuoinClaimLacksInodes",namespace="a",persistentvolumeclaim="files"}', value: 1}
