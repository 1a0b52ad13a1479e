# promtool test rules rules_test.yml
rule_files: [rules.yml]
evaluation_interval: 10s
tests:
  - name: three failed checks in a row, and not two, mean that a peer is down
    interval: 10s
    input_series:
      - series: 'up{job="atelier", instance="a"}'
        values: '1 1 1 0 0 1 1 0 0 0 0'
    alert_rule_test:
      - {eval_time: 40s, alertname: AtelierPeerDown}
      - {eval_time: 80s, alertname: AtelierPeerDown}
      - eval_time: 90s
        alertname: AtelierPeerDown
        exp_alerts:
          - exp_labels: {severity: page, job: atelier, instance: a}
            exp_annotations:
              summary: 'Node a is down'
              action: 'Check its log and run `atelier doctor`. If the machine is lost, run `atelier member replace`.'

  - name: the same where scrapes and rules take turns
    interval: 2s
    input_series:
      # Checked at 4 s, 14 s, …: 1 0 0 1 0 0 0; rules are evaluated at 10 s, 20 s, …
      - series: 'up{job="atelier", instance="a"}'
        values: '_ _ 1 _ _ _ _ 0 _ _ _ _ 0 _ _ _ _ 1 _ _ _ _ 0 _ _ _ _ 0 _ _ _ _ 0 _ _ _'
    promql_expr_test:
      - {expr: 'ALERTS{alertname="AtelierPeerDown", alertstate="firing"}', eval_time: 30s, exp_samples: []}
      - {expr: 'ALERTS{alertname="AtelierPeerDown", alertstate="firing"}', eval_time: 60s, exp_samples: []}
      - expr: 'count(ALERTS{alertname="AtelierPeerDown", alertstate="firing"})'
        eval_time: 70s
        exp_samples: [{labels: '{}', value: 1}]

  - name: a cluster without a leader, and one that nobody can be asked about
    interval: 10s
    input_series:
      - series: 'atelier_raft_is_leader{job="atelier", instance="a"}'
        values: '1 0 0 0 0'
      - series: 'atelier_raft_is_leader{job="atelier", instance="b"}'
        values: '0 0 0 0 0'
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="AtelierNoLeader", alertstate="firing"})', eval_time: 10s, exp_samples: []}
      - expr: 'count(ALERTS{alertname="AtelierNoLeader", alertstate="firing"})'
        eval_time: 20s
        exp_samples: [{labels: '{}', value: 1}]
      - expr: 'count(ALERTS{alertname="AtelierNoLeader", alertstate="firing"})'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 1}]

  - name: two of three voters have no margin, whoever learns; three of three have, and one alone never had any
    interval: 10s
    input_series:
      - {series: 'atelier_raft_is_voter{job="atelier", instance="a"}', values: '1x30'}
      - {series: 'atelier_raft_is_voter{job="atelier", instance="b"}', values: '1x30'}
      - {series: 'atelier_raft_is_voter{job="atelier", instance="c"}', values: '1x10 stale'}
      - {series: 'atelier_raft_is_voter{job="atelier", instance="d"}', values: '0x30'}
      - {series: 'atelier_raft_members{job="atelier", instance="a", role="voter"}', values: '3x30'}
      - {series: 'atelier_raft_is_voter{job="single", instance="a"}', values: '1x30'}
      - {series: 'atelier_raft_members{job="single", instance="a", role="voter"}', values: '1x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="AtelierNoQuorumMargin"}', eval_time: 100s, exp_samples: []}
      - expr: 'count by (job) (ALERTS{alertname="AtelierNoQuorumMargin", alertstate="firing"})'
        eval_time: 3m
        exp_samples: [{labels: '{job="atelier"}', value: 1}]

  - name: a mean of more than two seconds, for five minutes and not for less
    interval: 10s
    input_series:
      # Ten pictures in 10 s: of 1.9 s each, later of 2.5 s each.
      - series: 'atelier_job_duration_seconds_sum{job="atelier", instance="a", outcome="succeeded"}'
        values: '0+19x30 595+25x60'
      - series: 'atelier_job_duration_seconds_count{job="atelier", instance="a", outcome="succeeded"}'
        values: '0+10x90'
    promql_expr_test:
      - {expr: 'ALERTS{alertname="AtelierSlow"}', eval_time: 5m, exp_samples: []}
      - {expr: 'ALERTS{alertname="AtelierSlow", alertstate="firing"}', eval_time: 9m50s, exp_samples: []}
      - expr: 'count(ALERTS{alertname="AtelierSlow", alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{labels: '{}', value: 1}]

  - name: a picture that takes more than a minute is slow as well, and a single one is no mean
    interval: 10s
    input_series:
      # One ends each 70 s.
      - series: 'atelier_job_duration_seconds_sum{job="atelier", instance="a", outcome="succeeded"}'
        values: '0x6 70x6 140x6 210x6 280x6 350x6 420x6 490x6 560x6 630x6'
      - series: 'atelier_job_duration_seconds_count{job="atelier", instance="a", outcome="succeeded"}'
        values: '0x6 1x6 2x6 3x6 4x6 5x6 6x6 7x6 8x6 9x6'
      - {series: 'atelier_job_duration_seconds_sum{job="idle", instance="a", outcome="succeeded"}', values: '0x6 70x60'}
      - {series: 'atelier_job_duration_seconds_count{job="idle", instance="a", outcome="succeeded"}', values: '0x6 1x60'}
    promql_expr_test:
      - expr: 'count by (job) (count_over_time(ALERTS{alertname="AtelierSlow", alertstate="firing"}[11m]))'
        eval_time: 11m
        exp_samples: [{labels: '{job="atelier"}', value: 1}]

  - name: jobs and calls that fail, as a share of all
    interval: 1m
    input_series:
      - {series: 'atelier_jobs_total{job="atelier", instance="a", outcome="succeeded"}', values: '0+100x30'}
      - {series: 'atelier_jobs_total{job="atelier", instance="a", outcome="failed"}', values: '0+4x10 40+10x20'}
      - {series: 'atelier_request_duration_seconds_count{job="atelier", instance="a", api="Submit", outcome="ok"}', values: '0+100x30'}
      - {series: 'atelier_request_duration_seconds_count{job="atelier", instance="a", api="Submit", outcome="not_found"}', values: '0+50x30'}
      - {series: 'atelier_request_duration_seconds_count{job="atelier", instance="a", api="Submit", outcome="unavailable"}', values: '0+4x10 40+20x20'}
      - {series: 'atelier_http_request_duration_seconds_count{job="atelier", instance="a", api="/sdapi/v1/txt2img", status="200", method="POST"}', values: '0+100x30'}
      - {series: 'atelier_http_request_duration_seconds_count{job="atelier", instance="a", api="/sdapi/v1/interrogate", status="501", method="POST"}', values: '0+50x30'}
      - {series: 'atelier_http_request_duration_seconds_count{job="atelier", instance="a", api="/v1/images/edits", status="503", method="POST"}', values: '0+4x10 40+20x20'}
      - {series: 'atelier_http_request_duration_seconds_count{job="atelier", instance="a", api="/v2/health/ready", status="503", method="GET"}', values: '0+100x30'}
      # Somebody looks at the cluster meanwhile.
      - {series: 'atelier_http_request_duration_seconds_count{job="atelier", instance="a", api="/api/v1/queue", status="200", method="GET"}', values: '0+9000x30'}
      - {series: 'atelier_request_duration_seconds_count{job="atelier", instance="a", api="QueueStats", outcome="ok"}', values: '0+9000x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname=~"AtelierJobsFail|AtelierCallsFail|AtelierHttpFails"}', eval_time: 10m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertname=~"AtelierJobsFail|AtelierCallsFail|AtelierHttpFails", alertstate="firing"})'
        eval_time: 22m
        exp_samples:
          - {labels: '{alertname="AtelierJobsFail"}', value: 1}
          - {labels: '{alertname="AtelierCallsFail"}', value: 1}
          - {labels: '{alertname="AtelierHttpFails"}', value: 1}

  - name: what a peer tells of itself
    interval: 1m
    input_series:
      - {series: 'atelier_ready{job="atelier", instance="a"}', values: '0x30'}
      - {series: 'atelier_ready{job="atelier", instance="b"}', values: '1x30'}
      - {series: 'atelier_engine_restarts_total{job="atelier", instance="a"}', values: '0 1 2 3 4 4x25'}
      - {series: 'atelier_engine_restarts_total{job="atelier", instance="b"}', values: '0 1 2 2x27'}
      - {series: 'atelier_engine_state{job="atelier", instance="b", state="unfit"}', values: '1x30'}
      - {series: 'atelier_engine_state{job="atelier", instance="a", state="unfit"}', values: '0x30'}
      - {series: 'atelier_disk_free_bytes{job="atelier", instance="a"}', values: '5x30'}
      - {series: 'atelier_disk_size_bytes{job="atelier", instance="a"}', values: '100x30'}
      - {series: 'atelier_disk_free_bytes{job="atelier", instance="b"}', values: '50x30'}
      - {series: 'atelier_disk_size_bytes{job="atelier", instance="b"}', values: '100x30'}
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertname=~"AtelierNotReady|AtelierEngine.*|AtelierDisk.*", alertstate="firing"})'
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="AtelierNotReady", instance="a"}', value: 1}
          - {labels: '{alertname="AtelierEngineRestarts", instance="a"}', value: 1}
          - {labels: '{alertname="AtelierEngineUnfit", instance="b"}', value: 1}
          - {labels: '{alertname="AtelierDiskLow", instance="a"}', value: 1}

  - name: what all peers tell of the cluster, each for itself, is one alert
    interval: 1m
    input_series:
      - {series: 'atelier_queue_oldest_age_seconds{job="atelier", instance="a"}', values: '0+60x30'}
      - {series: 'atelier_queue_oldest_age_seconds{job="atelier", instance="b"}', values: '0+60x30'}
      - {series: 'atelier_raft_follower_lag_entries{job="atelier", instance="a", peer="3"}', values: '20000x30'}
      - {series: 'atelier_raft_follower_lag_entries{job="atelier", instance="a", peer="2"}', values: '2x30'}
      - {series: 'atelier_raft_leader_changes_total{job="atelier", instance="a"}', values: '0+1x30'}
      - {series: 'atelier_raft_leader_changes_total{job="atelier", instance="b"}', values: '0+1x30'}
      - {series: 'atelier_model_info{job="atelier", instance="a", model="z", version="x", class="c"}', values: '1x30'}
      - {series: 'atelier_model_info{job="atelier", instance="b", model="z", version="y", class="c"}', values: '1x30'}
      - {series: 'atelier_output_hash_mismatch_total{job="atelier", instance="a"}', values: '0x10 1x20'}
      - {series: 'atelier_output_hash_mismatch_total{job="atelier", instance="b"}', values: '0x10 1x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname=~"AtelierQueueOld|AtelierPicturesDiffer", alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertname=~"AtelierQueueOld|AtelierFollowerLag|AtelierLeaderFlaps|AtelierModelsDiffer|AtelierPicturesDiffer", alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="AtelierQueueOld"}', value: 1}
          - {labels: '{alertname="AtelierFollowerLag"}', value: 1}
          - {labels: '{alertname="AtelierLeaderFlaps"}', value: 1}
          - {labels: '{alertname="AtelierModelsDiffer"}', value: 1}
          - {labels: '{alertname="AtelierPicturesDiffer"}', value: 1}

  - name: a paused queue is no emergency, and is not forgotten
    interval: 1m
    input_series:
      - {series: 'atelier_queue_oldest_age_seconds{job="atelier", instance="a"}', values: '0+60x90'}
      - {series: 'atelier_queue_paused{job="atelier", instance="a"}', values: '1x70 0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname=~"AtelierQueue.*", alertstate="firing"}', eval_time: 50m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertname=~"AtelierQueue.*", alertstate="firing"})'
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="AtelierQueuePaused"}', value: 1}
      - expr: 'count by (alertname) (ALERTS{alertname=~"AtelierQueue.*", alertstate="firing"})'
        eval_time: 75m
        exp_samples:
          - {labels: '{alertname="AtelierQueueOld"}', value: 1}

  - name: idempotency keys near their bound
    interval: 1m
    input_series:
      - {series: 'atelier_idempotency_keys{job="atelier", instance="a"}', values: '950000x20'}
      - {series: 'atelier_idempotency_keys{job="calm", instance="a"}', values: '20000x20'}
    promql_expr_test:
      - expr: 'count by (job) (ALERTS{alertname="AtelierKeysFull", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{job="atelier"}', value: 1}]

  - name: a picture that is not what was written
    interval: 1m
    input_series:
      - {series: 'atelier_artifacts_corrupt_total{job="atelier", instance="a"}', values: '0x5 1x10'}
      - {series: 'atelier_artifacts_corrupt_total{job="atelier", instance="b"}', values: '0x15'}
    promql_expr_test:
      - expr: 'count by (instance) (ALERTS{alertname="AtelierPicturesCorrupt", alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{instance="a"}', value: 1}]

  - name: certificates that end in 90 days, in ten and tomorrow
    interval: 1m
    input_series:
      - {series: 'atelier_certificate_expiry_timestamp_seconds{job="atelier", instance="a", setting="tls.ca"}', values: '7776000x5'}
      - {series: 'atelier_certificate_expiry_timestamp_seconds{job="atelier", instance="b", setting="tls.certificate"}', values: '864000x5'}
      - {series: 'atelier_certificate_expiry_timestamp_seconds{job="atelier", instance="c", setting="tls.certificate"}', values: '86400x5'}
    promql_expr_test:
      - expr: 'count by (instance, severity) (ALERTS{alertname="AtelierCertificateExpires", alertstate="firing"})'
        eval_time: 1m
        exp_samples:
          - {labels: '{instance="b", severity="ticket"}', value: 1}
          - {labels: '{instance="c", severity="ticket"}', value: 1}
          - {labels: '{instance="c", severity="page"}', value: 1}

  - name: keys that expire in 90 days and in ten, and one mistyped key beside a revoked one in use
    interval: 1m
    input_series:
      - {series: 'atelier_key_expiry_timestamp_seconds{job="atelier", instance="a", key="late"}', values: '7776000x15'}
      - {series: 'atelier_key_expiry_timestamp_seconds{job="atelier", instance="a", key="soon"}', values: '864000x15'}
      - {series: 'atelier_key_expiry_timestamp_seconds{job="atelier", instance="b", key="soon"}', values: '864000x15'}
      - {series: 'atelier_refused_keys_total{job="atelier", instance="a"}', values: '0+2x15'}
      - {series: 'atelier_refused_keys_total{job="other", instance="c"}', values: '0 1x14'}
    promql_expr_test:
      - expr: 'count by (key) (ALERTS{alertname="AtelierKeyExpires", alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{key="soon"}', value: 1}]
      - expr: 'count by (job) (ALERTS{alertname="AtelierKeysRefused", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{job="atelier"}', value: 1}]

  - name: disks, snapshots and graphics cards
    interval: 1m
    input_series:
      # Of a hundred writes two take more than 0.1 s at a, one in a thousand at b.
      - {series: 'atelier_raft_fsync_seconds_bucket{job="atelier", instance="a", le="0.1"}', values: '0+98x30'}
      - {series: 'atelier_raft_fsync_seconds_bucket{job="atelier", instance="a", le="0.4"}', values: '0+100x30'}
      - {series: 'atelier_raft_fsync_seconds_bucket{job="atelier", instance="a", le="+Inf"}', values: '0+100x30'}
      - {series: 'atelier_raft_fsync_seconds_bucket{job="atelier", instance="b", le="0.1"}', values: '0+999x30'}
      - {series: 'atelier_raft_fsync_seconds_bucket{job="atelier", instance="b", le="+Inf"}', values: '0+1000x30'}
      - {series: 'atelier_raft_applied_index{job="atelier", instance="a"}', values: '0+20000x30'}
      - {series: 'atelier_raft_snapshot_index{job="atelier", instance="a"}', values: '0x30'}
      - {series: 'atelier_raft_applied_index{job="atelier", instance="b"}', values: '0+20000x30'}
      - {series: 'atelier_raft_snapshot_index{job="atelier", instance="b"}', values: '0+20000x30'}
      - {series: 'atelier_gpu_temperature_celsius{job="atelier", instance="a", gpu="0", uuid="u"}', values: '95x30'}
      - {series: 'atelier_gpu_temperature_celsius{job="atelier", instance="b", gpu="0", uuid="v"}', values: '80x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname=~"AtelierDiskSlow|AtelierNoSnapshots|AtelierCardHot", alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: 'count by (alertname, instance) (ALERTS{alertname=~"AtelierDiskSlow|AtelierNoSnapshots|AtelierCardHot", alertstate="firing"})'
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="AtelierDiskSlow", instance="a"}', value: 1}
          - {labels: '{alertname="AtelierNoSnapshots", instance="a"}', value: 1}
          - {labels: '{alertname="AtelierCardHot", instance="a"}', value: 1}

  - name: one young backup will do, and where nobody makes any there is none to be old
    interval: 1m
    input_series:
      # Seconds before the beginning, so that the test need not take days: b's is two days old after 46 minutes.
      - {series: 'atelier_last_backup_timestamp_seconds{job="atelier", instance="a", directory="/nas"}', values: '-900000x120'}
      - {series: 'atelier_last_backup_timestamp_seconds{job="atelier", instance="b", directory="/nas"}', values: '-170000x120'}
      - {series: 'atelier_ready{job="single", instance="a"}', values: '1x120'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="AtelierBackupOld"}', eval_time: 46m, exp_samples: []}
      - expr: 'count by (job) (ALERTS{alertname="AtelierBackupOld", alertstate="firing"})'
        eval_time: 110m
        exp_samples: [{labels: '{job="atelier"}', value: 1}]

  - name: a stalled archive alerts, but the outdated backlog of one node does not
    interval: 1m
    input_series:
      - {series: 'atelier_archive_oldest_age_seconds{job="atelier", instance="a"}', values: '0+60x60'}
      - {series: 'atelier_archive_oldest_age_seconds{job="other", instance="a"}', values: '0+60x60'}
      - {series: 'atelier_archive_oldest_age_seconds{job="other", instance="b"}', values: '0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="AtelierArchiveStalled"}', eval_time: 14m, exp_samples: []}
      - expr: 'count by (job) (ALERTS{alertname="AtelierArchiveStalled", alertstate="firing"})'
        eval_time: 35m
        exp_samples: [{labels: '{job="atelier"}', value: 1}]

  - name: stalled webhooks alert, but a short outage of a receiver does not
    interval: 1m
    input_series:
      - {series: 'atelier_webhook_oldest_age_seconds{job="atelier", instance="a"}', values: '0+60x30'}
      - {series: 'atelier_webhook_oldest_age_seconds{job="other", instance="a"}', values: '0+60x10 0+60x19'}
    promql_expr_test:
      - expr: 'count by (job) (ALERTS{alertname="AtelierWebhooksStalled", alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{job="atelier"}', value: 1}]

  - name: a bucket that keeps failing and an incomplete backup alert, but a short outage and a follower do not
    interval: 1m
    input_series:
      - {series: 'atelier_storage_backup_failing{job="atelier", instance="a"}', values: '1x70'}
      - {series: 'atelier_storage_backup_failing{job="atelier", instance="b"}', values: '1x10 0x60'}
      - {series: 'atelier_storage_backup_failing{job="atelier", instance="c"}', values: '0x70'}
      - {series: 'atelier_storage_backup_missing{job="atelier", instance="a"}', values: '2x70'}
      - {series: 'atelier_storage_backup_missing{job="atelier", instance="c"}', values: '0x70'}
      - {series: 'atelier_last_backup_timestamp_seconds{job="atelier", instance="a", directory="s3://b"}', values: '1x70'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname=~"AtelierStorageBackup.*", alertstate="firing"}', eval_time: 29m, exp_samples: []}
      - expr: 'count by (alertname, instance) (ALERTS{alertname=~"AtelierStorageBackup.*", alertstate="firing"})'
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="AtelierStorageBackupFails", instance="a"}', value: 1}
          - {labels: '{alertname="AtelierStorageBackupIncomplete"}', value: 1}

  - name: a failing prune, another cluster's backups and a stalled rollout alert once they last
    interval: 1m
    input_series:
      - {series: 'atelier_backup_prune_failing{job="atelier", instance="a"}', values: '1x70'}
      - {series: 'atelier_backup_other_clusters{job="atelier", instance="a"}', values: '1x70'}
      - {series: 'atelier_model_rollout_stalled{job="atelier", instance="a"}', values: '1x70'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname=~"AtelierBackup(Prune|Of).*|AtelierRolloutStalled", alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertname=~"AtelierBackup(Prune|Of).*|AtelierRolloutStalled", alertstate="firing"})'
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="AtelierBackupPruneFails"}', value: 1}
          - {labels: '{alertname="AtelierBackupOfOtherCluster"}', value: 1}
          - {labels: '{alertname="AtelierRolloutStalled"}', value: 1}

  - name: workers with different models alert once that outlasts a rolling change
    interval: 1m
    input_series:
      - {series: 'atelier_served_workers_mismatched{job="atelier", instance="a", model="embed"}', values: '1x20'}
      - {series: 'atelier_served_workers_mismatched{job="atelier", instance="a", model="chat"}', values: '1x5 0x15'}
    promql_expr_test:
      - expr: 'count by (model) (ALERTS{alertname="AtelierServedModelsDiffer", alertstate="firing"})'
        eval_time: 18m
        exp_samples:
          - {labels: '{model="embed"}', value: 1}

  - name: a pool alerts if its jobs wait without a worker or fail, but not if it is idle or paused
    interval: 1m
    input_series:
      - {series: 'atelier_pool_queue_depth{job="atelier", instance="a", pool="stuck"}', values: '2x20'}
      - {series: 'atelier_pool_slots_ready{job="atelier", instance="a", pool="stuck"}', values: '0x20'}
      - {series: 'atelier_pool_queue_depth{job="atelier", instance="a", pool="idle"}', values: '0x20'}
      - {series: 'atelier_pool_slots_ready{job="atelier", instance="a", pool="idle"}', values: '0x20'}
      - {series: 'atelier_pool_queue_depth{job="paused", instance="a", pool="held"}', values: '2x20'}
      - {series: 'atelier_pool_slots_ready{job="paused", instance="a", pool="held"}', values: '0x20'}
      - {series: 'atelier_queue_paused{job="paused", instance="a"}', values: '1x20'}
      - {series: 'atelier_pool_jobs_total{job="atelier", instance="a", pool="broken", outcome="failed"}', values: '0+1x20'}
      - {series: 'atelier_pool_jobs_total{job="atelier", instance="a", pool="busy", outcome="failed"}', values: '0+1x20'}
      - {series: 'atelier_pool_jobs_total{job="atelier", instance="a", pool="busy", outcome="succeeded"}', values: '0+9x20'}
      - {series: 'atelier_model_info{job="atelier", instance="a", version="x", class="c"}', values: '1x20'}
      - {series: 'atelier_model_info{job="atelier", instance="b", version="y", class="upstream/sglang"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count by (alertname, pool) (ALERTS{alertname=~"AtelierPool.*|AtelierModelsDiffer", alertstate="firing"})'
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="AtelierPoolHasNoWorker", pool="stuck"}', value: 1}
          - {labels: '{alertname="AtelierPoolJobsFail", pool="broken"}', value: 1}

  - name: a lasting mismatch, a storage fault and an automatic rollback alert, but a canary does not
    interval: 1m
    input_series:
      - {series: 'atelier_model_version_mismatch{job="atelier", instance="a", file="vae/config.json"}', values: '1x20'}
      - {series: 'atelier_model_version_mismatch{job="atelier", instance="b", file="vae/config.json"}', values: '1x3 0x17'}
      - {series: 'atelier_model_storage_fault{job="atelier", instance="b"}', values: '1x20'}
      - {series: 'atelier_model_rolled_back{job="atelier", instance="a", cause="slower"}', values: '1x20'}
      - {series: 'atelier_model_rolled_back{job="atelier", instance="b", cause="slower"}', values: '1x20'}
      - {series: 'atelier_model_rolled_back{job="manual", instance="a", cause="requested"}', values: '1x20'}
      - {series: 'atelier_model_info{job="canary", instance="a", version="1"}', values: '1x20'}
      - {series: 'atelier_model_info{job="canary", instance="b", version="2"}', values: '1x20'}
      - {series: 'atelier_model_rollout_phase{job="canary", instance="a", phase="canary"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count by (alertname, instance, cause) (ALERTS{alertname=~"AtelierModel.*|AtelierRollout.*", alertstate="firing"})'
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="AtelierModelMismatch", instance="a"}', value: 1}
          - {labels: '{alertname="AtelierModelStorageFault", instance="b"}', value: 1}
          - {labels: '{alertname="AtelierRolloutRolledBack", cause="slower"}', value: 1}

  - name: a weak or active standby and unhealthy workers alert, but a healthy layout does not
    interval: 1m
    input_series:
      - {series: 'atelier_region_active{job="atelier", instance="a", region="south", role="standby"}', values: '1x20'}
      - {series: 'atelier_region_active{job="well", instance="a", region="north", role="primary"}', values: '1x20'}
      - {series: 'atelier_region_relapses{job="atelier", instance="a"}', values: '0x4 1x4 2x10'}
      - {series: 'atelier_region_relapses{job="well", instance="a"}', values: '2x20'}
      - {series: 'atelier_standby_capacity_ratio{job="atelier", instance="a"}', values: '0.25x20'}
      - {series: 'atelier_standby_capacity_ratio{job="well", instance="a"}', values: '0.5x20'}
      - {series: 'atelier_standby_model_mismatch{job="atelier", instance="a"}', values: '1x20'}
      - {series: 'atelier_standby_model_mismatch{job="well", instance="a"}', values: '1x3 0x17'}
      - {series: 'atelier_artifacts_in_one_region{job="atelier", instance="a"}', values: '7x20'}
      - {series: 'atelier_artifacts_in_one_region{job="well", instance="a"}', values: '7x3 0x17'}
      - {series: 'atelier_worker_in_rotation{job="atelier", instance="a"}', values: '0x20'}
      - {series: 'atelier_worker_in_rotation{job="well", instance="a"}', values: '1x20'}
      - {series: 'atelier_worker_slow{job="atelier", instance="a"}', values: '1x20'}
      - {series: 'atelier_worker_slow{job="well", instance="a"}', values: '0x20'}
      - {series: 'atelier_worker_in_rotation{job="atelier", instance="b"}', values: '0x20'}
      - {series: 'atelier_worker_breaker_open{job="atelier", instance="b"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count by (alertname, job, instance) (ALERTS{alertname=~"Atelier(.*Standby.*|.*Region.*|Worker.*|Breaker.*)", alertstate="firing"})'
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="AtelierOnStandby", job="atelier"}', value: 1}
          - {labels: '{alertname="AtelierRegionFlaps", job="atelier"}', value: 1}
          - {labels: '{alertname="AtelierStandbySmall", job="atelier"}', value: 1}
          - {labels: '{alertname="AtelierStandbyModelDiffers", job="atelier"}', value: 1}
          - {labels: '{alertname="AtelierImagesInOneRegion", job="atelier"}', value: 1}
          - {labels: '{alertname="AtelierWorkerOutOfRotation", job="atelier", instance="a"}', value: 1}
          - {labels: '{alertname="AtelierWorkerSlow", job="atelier", instance="a"}', value: 1}
          - {labels: '{alertname="AtelierBreakerOpen", job="atelier", instance="b"}', value: 1}

  - name: a file that lacks copies is named, and images are counted apart from it
    interval: 1m
    input_series:
      - {series: 'atelier_inventory_at_risk{job="atelier", instance="a", kind="lora", name="ink", condition="missing"}', values: '1x40'}
      - {series: 'atelier_inventory_at_risk{job="atelier", instance="a", kind="model", name="v2", condition="too_few"}', values: '1x40'}
      - {series: 'atelier_inventory_missing{job="atelier", instance="a"}', values: '1x40'}
      - {series: 'atelier_inventory_short{job="atelier", instance="a"}', values: '1x40'}
      - {series: 'atelier_inventory_missing{job="images", instance="a"}', values: '2x40'}
      - {series: 'atelier_inventory_short{job="images", instance="a"}', values: '5x40'}
      - {series: 'atelier_inventory_at_risk{job="repaired", instance="a", kind="lora", name="ink", condition="too_few"}', values: '1x15'}
    alert_rule_test:
      - {eval_time: 8m, alertname: AtelierFileMissing}
      - eval_time: 12m
        alertname: AtelierFileMissing
        exp_alerts:
          - exp_labels: {severity: page, job: atelier, kind: lora, name: ink}
            exp_annotations:
              summary: 'No responding member has the lora ink'
              action: 'Start the nodes that are down, or upload it again. `atelier doctor` tells which.'
    promql_expr_test:
      - expr: 'count by (alertname, job, name) (ALERTS{alertname=~"Atelier.*Copies", alertstate="firing"})'
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="AtelierFileLacksCopies", job="atelier", name="v2"}', value: 1}
          - {labels: '{alertname="AtelierImagesLackCopies", job="images"}', value: 1}

  - name: a drill is overdue after 90 days, and only with a primary region
    interval: 1m
    input_series:
      - {series: 'atelier_last_drill_timestamp_seconds{job="atelier", instance="a"}', values: '-7776000x70'}
      - {series: 'atelier_region_active{job="atelier", instance="a", region="north", role="primary"}', values: '1x70'}
      - {series: 'atelier_last_drill_timestamp_seconds{job="recent", instance="a"}', values: '-7000000x70'}
      - {series: 'atelier_region_active{job="recent", instance="a", region="north", role="primary"}', values: '1x70'}
      - {series: 'atelier_last_drill_timestamp_seconds{job="single", instance="a"}', values: '-7776000x70'}
    promql_expr_test:
      - expr: 'count by (job) (ALERTS{alertname="AtelierDrillOverdue", alertstate="firing"})'
        eval_time: 65m
        exp_samples: [{labels: '{job="atelier"}', value: 1}]

  - name: waiting jobs without a worker alert, but a cold start and a paused queue do not
    interval: 1m
    input_series:
      - {series: 'atelier_queue_depth{job="atelier", instance="a", priority="5"}', values: '2x20'}
      - {series: 'atelier_queue_oldest_age_seconds{job="atelier", instance="a"}', values: '0+60x20'}
      - {series: 'atelier_slots_ready{job="atelier", instance="a"}', values: '0x20'}
      - {series: 'atelier_queue_paused{job="atelier", instance="a"}', values: '0x20'}
      - {series: 'atelier_queue_depth{job="cold", instance="a", priority="5"}', values: '2x11 0x8'}
      - {series: 'atelier_queue_oldest_age_seconds{job="cold", instance="a"}', values: '0+60x11 0x8'}
      - {series: 'atelier_slots_ready{job="cold", instance="a"}', values: '0x10 1x9'}
      - {series: 'atelier_queue_paused{job="cold", instance="a"}', values: '0x20'}
      - {series: 'atelier_queue_depth{job="paused", instance="a", priority="5"}', values: '2x20'}
      - {series: 'atelier_queue_oldest_age_seconds{job="paused", instance="a"}', values: '0+60x20'}
      - {series: 'atelier_slots_ready{job="paused", instance="a"}', values: '0x20'}
      - {series: 'atelier_queue_paused{job="paused", instance="a"}', values: '1x20'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertname=~"AtelierNoWorkers|AtelierQueueOld", alertstate="firing"}[14m])', eval_time: 14m, exp_samples: []}
      - expr: 'count by (alertname, job) (ALERTS{alertname=~"AtelierNoWorkers|AtelierQueueOld", alertstate="firing"})'
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="AtelierNoWorkers", job="atelier"}', value: 1}
          - {labels: '{alertname="AtelierQueueOld", job="atelier"}', value: 1}

  - name: unfit workers that exit and are replaced keep one alert firing, which ends after the last
    interval: 10s
    input_series:
      # Each is seen by one or two scrapes, and the next attaches to another node.
      - {series: 'atelier_attached_workers{job="atelier", instance="a", engine="unfit"}', values: '0 1 1 0x56 1 0x120'}
      - {series: 'atelier_attached_workers{job="atelier", instance="b", engine="unfit"}', values: '0x30 1 0x150'}
      - {series: 'atelier_attached_workers{job="well", instance="a", engine="ready"}', values: '5x180'}
    promql_expr_test:
      - expr: 'sum by (job) (count_over_time(ALERTS{alertname="AtelierWorkerUnfit", alertstate="firing"}[20m]))'
        eval_time: 20m
        exp_samples: [{labels: '{job="atelier"}', value: 120}]
      - {expr: 'ALERTS{alertname="AtelierWorkerUnfit"}', eval_time: 26m, exp_samples: []}

  - name: nodes and workers on the CPU beside a GPU are one alert, which ends with the last of them
    interval: 1m
    input_series:
      - {series: 'atelier_engine_cpu_fallback{job="atelier", instance="a"}', values: '1x7 0x12'}
      - {series: 'atelier_attached_cpu_fallbacks{job="atelier", instance="a"}', values: '0x20'}
      - {series: 'atelier_engine_cpu_fallback{job="atelier", instance="b"}', values: '0x20'}
      - {series: 'atelier_attached_cpu_fallbacks{job="atelier", instance="b"}', values: '0x6 2x7 0x5'}
    promql_expr_test:
      - expr: 'count by (job) (ALERTS{alertname="AtelierCpuFallback", alertstate="firing"})'
        eval_time: 6m
        exp_samples: [{labels: '{job="atelier"}', value: 1}]
      - expr: 'count by (job) (ALERTS{alertname="AtelierCpuFallback", alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{job="atelier"}', value: 1}]
      - {expr: 'ALERTS{alertname="AtelierCpuFallback"}', eval_time: 17m, exp_samples: []}

  - name: the self-test warnings of nodes and workers are one alert, which ends with the last of them
    interval: 1m
    input_series:
      - {series: 'atelier_engine_self_test_warning{job="atelier", instance="a"}', values: '1x7 0x12'}
      - {series: 'atelier_attached_self_test_warnings{job="atelier", instance="a"}', values: '0x6 2x7 0x5'}
    promql_expr_test:
      - expr: 'count by (job) (ALERTS{alertname="AtelierSelfTestWarning", alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{job="atelier"}', value: 1}]
      - {expr: 'ALERTS{alertname="AtelierSelfTestWarning"}', eval_time: 17m, exp_samples: []}

  - name: voters without engines alert for workers that are hot, unusable, restart or differ
    interval: 1m
    input_series:
      # The hot worker moves from a to b.
      - {series: 'atelier_attached_gpu_temperature_max_celsius{job="atelier", instance="a"}', values: '95x32 60x10'}
      - {series: 'atelier_attached_gpu_temperature_max_celsius{job="atelier", instance="b"}', values: '60x32 95x10'}
      - {series: 'atelier_unusable_workers{job="atelier", instance="a"}', values: '1x40'}
      - {series: 'atelier_ephemeral_breakers_open{job="atelier", instance="a"}', values: '0x25 1 1 0 1x11'}
      - {series: 'atelier_ephemeral_breakers_open{job="well", instance="a"}', values: '0x31 1 0x7'}
      - {series: 'atelier_engine_restarts_total{job="atelier", instance="a"}', values: '0+1x40'}
      - {series: 'atelier_attached_worker_models{job="atelier", instance="a", version="x"}', values: '7x40'}
      - {series: 'atelier_attached_worker_models{job="atelier", instance="b", version="other"}', values: '1x40'}
      - {series: 'atelier_attached_gpu_temperature_max_celsius{job="well", instance="a"}', values: '80x40'}
      - {series: 'atelier_unusable_workers{job="well", instance="a"}', values: '0x25 1x15'}
      - {series: 'atelier_attached_worker_models{job="well", instance="a", version="x"}', values: '7x40'}
      - {series: 'atelier_model_info{job="well", instance="b", model="z", version="x", class="c"}', values: '1x40'}
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertname=~"Atelier(Worker|Engine|Models).*", alertstate="firing"})'
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="AtelierWorkerCardHot", job="atelier"}', value: 1}
          - {labels: '{alertname="AtelierWorkersUnusable", job="atelier"}', value: 1}
          - {labels: '{alertname="AtelierWorkersFail", job="atelier"}', value: 1}
          - {labels: '{alertname="AtelierEngineRestarts", job="atelier"}', value: 1}
          - {labels: '{alertname="AtelierModelsDiffer", job="atelier"}', value: 1}

  - name: a fleet is slow only beyond twice the wait that its scaling aims at
    interval: 1m
    input_series:
      - {series: 'atelier_scaling_drain_seconds{job="atelier", instance="a"}', values: '120x40'}
      - {series: 'atelier_job_duration_seconds_sum{job="atelier", instance="a", outcome="succeeded"}', values: '0+1300x15 22500+3000x24'}
      - {series: 'atelier_job_duration_seconds_count{job="atelier", instance="a", outcome="succeeded"}', values: '0+10x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="AtelierSlow"}', eval_time: 15m, exp_samples: []}
      - expr: 'count(ALERTS{alertname="AtelierSlow", alertstate="firing"})'
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 1}]

  - name: no alert fires for a fleet that is scaled to zero with an empty queue
    interval: 1m
    input_series:
      - {series: 'up{job="atelier", instance="a"}', values: '1x90'}
      - {series: 'atelier_ready{job="atelier", instance="a"}', values: '1x90'}
      - {series: 'atelier_raft_is_voter{job="atelier", instance="a"}', values: '1x90'}
      - {series: 'up{job="atelier", instance="b"}', values: '1x90'}
      - {series: 'atelier_ready{job="atelier", instance="b"}', values: '1x90'}
      - {series: 'atelier_raft_is_voter{job="atelier", instance="b"}', values: '1x90'}
      - {series: 'up{job="atelier", instance="c"}', values: '1x90'}
      - {series: 'atelier_ready{job="atelier", instance="c"}', values: '1x90'}
      - {series: 'atelier_raft_is_voter{job="atelier", instance="c"}', values: '1x90'}
      - {series: 'atelier_raft_is_leader{job="atelier", instance="a"}', values: '1x90'}
      - {series: 'atelier_raft_members{job="atelier", instance="a", role="voter"}', values: '3x90'}
      - {series: 'atelier_raft_members{job="atelier", instance="a", role="learner"}', values: '0x90'}
      - {series: 'atelier_attached_workers{job="atelier", instance="a", engine="ready"}', values: '2x5 0x84'}
      - {series: 'atelier_attached_workers{job="atelier", instance="a", engine="unfit"}', values: '0x90'}
      - {series: 'atelier_unusable_workers{job="atelier", instance="a"}', values: '0x90'}
      - {series: 'atelier_scaling_drain_seconds{job="atelier", instance="a"}', values: '120x90'}
      - {series: 'atelier_ephemeral_workers{job="atelier", instance="a"}', values: '2x5 0x84'}
      - {series: 'atelier_slots_ready{job="atelier", instance="a"}', values: '2x5 0x84'}
      - {series: 'atelier_queue_depth{job="atelier", instance="a", priority="5"}', values: '4x3 0x86'}
      - {series: 'atelier_queue_oldest_age_seconds{job="atelier", instance="a"}', values: '20x3 0x86'}
      - {series: 'atelier_queue_paused{job="atelier", instance="a"}', values: '0x90'}
      - {series: 'atelier_engine_state{job="atelier", instance="a", state="none"}', values: '1x90'}
      - {series: 'atelier_engine_state{job="atelier", instance="a", state="unfit"}', values: '0x90'}
      - {series: 'atelier_model_version_mismatch{job="atelier", instance="a"}', values: '0x90'}
      - {series: 'atelier_worker_in_rotation{job="atelier", instance="a"}', values: '1x90'}
      - {series: 'atelier_jobs_total{job="atelier", instance="a", outcome="succeeded"}', values: '0+10x4 40x85'}
      - {series: 'atelier_jobs_total{job="atelier", instance="a", outcome="failed"}', values: '0x90'}
      - {series: 'atelier_job_duration_seconds_sum{job="atelier", instance="a", outcome="succeeded"}', values: '0+10x4 40x85'}
      - {series: 'atelier_job_duration_seconds_count{job="atelier", instance="a", outcome="succeeded"}', values: '0+10x4 40x85'}
      - {series: 'atelier_region_active{job="atelier", instance="a", region="north", role="primary"}', values: '1x90'}
      # Absent while the primary region has no ready slot.
      - {series: 'atelier_standby_capacity_ratio{job="atelier", instance="a", primary="north"}', values: '1x5 stale'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[90m])', eval_time: 90m, exp_samples: []}
