# Alerts with severity `page` are urgent; those with `ticket` can wait for working hours. Test
# changes with `promtool test rules rules_test.yml`. Every node reports the cluster-wide metrics, so
# the rules aggregate those with max.
groups:
  - name: atelier
    rules:
      - alert: AtelierPeerDown
        # Three consecutive failed scrapes, 10 s apart. Every target has `up`, so this is the only
        # rule that depends on the job name in prometheus.yml.
        expr: up{job="atelier"} == 0
        for: 20s
        labels: {severity: page}
        annotations:
          summary: 'Node {{ $labels.instance }} is down'
          action: 'Check its log and run `atelier doctor`. If the machine is lost, run `atelier member replace`.'

      - alert: AtelierNoLeader
        expr: max by (job) (atelier_raft_is_leader) == 0 or absent(atelier_raft_is_leader)
        for: 10s
        labels: {severity: page}
        annotations:
          summary: 'The cluster has no leader and accepts no jobs'
          action: 'Run `atelier doctor` to see which nodes are unreachable. Start them, or fix the network between them. If a majority is permanently lost, run `atelier cluster recover`.'

      - alert: AtelierNoQuorumMargin
        expr: |
          sum by (job) (atelier_raft_is_voter)
            <= floor(max by (job) (atelier_raft_members{role="voter"}) / 2) + 1
          and max by (job) (atelier_raft_members{role="voter"}) > 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'The cluster cannot tolerate another voter failure'
          action: 'Restart the failed voter, or replace it with `atelier member replace`.'

      - alert: AtelierNotReady
        expr: atelier_ready == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} is running but not ready'
          action: '`curl http://{{ $labels.instance }}/readyz` gives the reason.'

      - alert: AtelierLeaderFlaps
        # More than four. `increase` extrapolates, so four changes give slightly more than 4.
        expr: max by (job) (increase(atelier_raft_leader_changes_total[15m])) > 4.5
        labels: {severity: ticket}
        annotations:
          summary: 'The leader changed {{ $value | humanize }} times in 15 minutes'
          action: 'Check disk latency (`atelier doctor` measures it) and the network between the nodes.'

      - alert: AtelierFollowerLag
        expr: max by (job, peer) (atelier_raft_follower_lag_entries) > 10000
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.peer }} is {{ $value | humanize }} log entries behind'
          action: 'Check its disk and network. If it does not catch up, run `atelier member replace`.'

      - alert: AtelierNoWorkers
        # A fleet that scales from zero needs a machine, the container image and the model. A node
        # that is cut off does not report the slots, so its outdated count cannot hide this.
        expr: |
          max by (job) (atelier_queue_depth) > 0
            and max by (job) (atelier_slots_ready) == 0
            unless max by (job) (atelier_queue_paused) > 0
        for: 15m
        labels: {severity: page}
        annotations:
          summary: 'Jobs have waited for 15 minutes, and no worker is ready'
          action: 'Check the autoscaler, and whether GPU machines are available. `atelier doctor` names the workers that are loading or unfit. One that cannot connect, or has exited, has the cause in its own log.'

      - alert: AtelierPoolHasNoWorker
        expr: |
          max by (job, pool) (atelier_pool_queue_depth) > 0
            and max by (job, pool) (atelier_pool_slots_ready) == 0
            unless on (job) max by (job) (atelier_queue_paused) > 0
        for: 15m
        labels: {severity: page}
        annotations:
          summary: 'Jobs have waited in the pool {{ $labels.pool }} for 15 minutes, and no worker is ready'
          action: '`atelier doctor` names the workers whose server is unfit, with the reason. If there is none, check the autoscaler or start a worker.'

      - alert: AtelierPoolJobsFail
        # It does not page, since a user's own workflow may be at fault.
        expr: |
          max by (job, pool) (rate(atelier_pool_jobs_total{outcome="failed"}[15m]))
            > 0.2 * max by (job, pool) (sum by (job, instance, pool) (rate(atelier_pool_jobs_total[15m])))
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'More than 20% of the jobs of the pool {{ $labels.pool }} fail'
          action: 'Run `atelier job list --phase failed`, then `atelier job show` for the error of each attempt.'

      - alert: AtelierQueueOld
        # The first worker gets the same 15 minutes to start as above.
        expr: |
          max by (job) (atelier_queue_oldest_age_seconds) > 300
            unless max by (job) (atelier_queue_paused) > 0
            unless (max by (job) (atelier_slots_ready) == 0 and max by (job) (atelier_queue_oldest_age_seconds) < 900)
        for: 2m
        labels: {severity: page}
        annotations:
          summary: 'The oldest job has been queued for {{ $value | humanizeDuration }}'
          action: '`atelier queue stats` shows which tenants fill the queue, and `atelier top` shows the running jobs.'

      - alert: AtelierQueuePaused
        expr: max by (job) (atelier_queue_paused) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'The queue has been paused for an hour'
          action: '`atelier config history` shows who paused it and why. `atelier queue resume` resumes it.'

      - alert: AtelierJobsFail
        expr: |
          max by (job) (rate(atelier_jobs_total{outcome="failed"}[5m]))
            > 0.05 * max by (job) (sum by (job, instance) (rate(atelier_jobs_total[5m])))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'More than 5% of jobs fail'
          action: 'Run `atelier job list --phase failed`, then `atelier job show` for the error of each attempt.'

      - alert: AtelierCallsFail
        # Only job requests: frequent status polls would dilute the error rate.
        expr: |
          sum by (job) (rate(atelier_request_duration_seconds_count{api=~"Submit|SubmitBatch|SubmitWorkflow|RetryJob|Await|Watch|GetArtifact", outcome=~"unavailable|internal|deadline_exceeded"}[5m]))
            > 0.05 * sum by (job) (rate(atelier_request_duration_seconds_count{api=~"Submit|SubmitBatch|SubmitWorkflow|RetryJob|Await|Watch|GetArtifact"}[5m]))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'More than 5% of job requests fail'
          action: 'Run `atelier doctor`. At debug level, the nodes log each request.'

      - alert: AtelierHttpFails
        # Only POST requests, for the same reason. 501 is an unsupported feature, such as upscaling.
        expr: |
          sum by (job) (rate(atelier_http_request_duration_seconds_count{method="POST", status=~"500|503|504"}[5m]))
            > 0.05 * sum by (job) (rate(atelier_http_request_duration_seconds_count{method="POST"}[5m]))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'More than 5% of HTTP POST requests fail'
          action: 'Run `atelier doctor`, then repeat a request with `curl`. The error names the limit that was reached.'

      - alert: AtelierKeysFull
        # The limit is 1,000,000. Each tenant's share shrinks before it is reached.
        expr: max by (job) (atelier_idempotency_keys) > 900000
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value | humanize }} of 1,000,000 idempotency keys are in use'
          action: 'At the limit, keys are evicted before their 24 hours, and a late retry creates a second job. `atelier queue stats` shows the busiest tenants.'

      - alert: AtelierPicturesCorrupt
        # The node fetches a good copy from a peer, but a failing disk gets worse.
        expr: sum by (job, instance) (increase(atelier_artifacts_corrupt_total[1h])) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} read corrupt images from its disk'
          action: 'Check the disk (`dmesg`, `smartctl -a`). If it is failing, replace the node with `atelier member replace`.'

      - alert: AtelierSlow
        # Job latency over all APIs. The mean is undefined while no job finishes, which resets
        # `for`, so the range is as long as `for`. With ephemeral workers, jobs wait for up to
        # scaling.drain_s on purpose, so the limit is twice that.
        expr: |
          max by (job) (
            rate(atelier_job_duration_seconds_sum{outcome="succeeded"}[5m])
              / rate(atelier_job_duration_seconds_count{outcome="succeeded"}[5m])
          ) > on (job) (
            2 * max by (job) (atelier_scaling_drain_seconds)
              or 2 * group by (job) (atelier_job_duration_seconds_count)
          )
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Mean job latency is {{ $value | humanizeDuration }}'
          action: 'Run `atelier top`. If jobs are queued, add nodes. If steps are slow, check for a hot or shared GPU.'

      - alert: AtelierEngineRestarts
        # Three restarts, allowing for extrapolation.
        expr: increase(atelier_engine_restarts_total[10m]) > 2.5
        labels: {severity: ticket}
        annotations:
          summary: 'Engines on {{ $labels.instance }} or its workers restarted {{ $value | humanize }} times in 10 minutes'
          action: '`atelier doctor` names such workers. The log of the node or worker has the last output of each engine. Run `atelier member drain` while you investigate.'

      - alert: AtelierEngineUnfit
        expr: atelier_engine_state{state="unfit"} > 0
        labels: {severity: page}
        annotations:
          summary: 'An engine on {{ $labels.instance }} cannot start'
          action: '`atelier doctor` shows its last error. Fix the cause; the node retries the engine at least every 5 minutes.'

      - alert: AtelierWorkerUnfit
        # An unfit worker exits within seconds, and its replacement may fail alike, so this looks
        # back. It does not page: AtelierNoWorkers does if no other worker runs the jobs.
        expr: max by (job) (max_over_time(atelier_attached_workers{engine="unfit"}[15m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'An ephemeral worker was unfit for jobs within the last 15 minutes'
          action: '`atelier doctor` names the host and the error while the worker runs; afterwards its log has them. Check the GPU, driver, disk and flags of the rented machines.'

      - alert: AtelierWorkersFail
        # A breaker closes for a moment whenever its probe passes, so this looks back.
        expr: max by (job) (max_over_time(atelier_ephemeral_breakers_open[2m])) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} ephemeral workers fail their jobs, which wait for a healthy worker'
          action: '`atelier doctor` names them, and `atelier job show` has the error of a waiting job. Check their disk, GPU and server.'

      - alert: AtelierCpuFallback
        expr: sum by (job) (atelier_engine_cpu_fallback + atelier_attached_cpu_fallbacks) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} nodes or workers compute on the CPU because their GPU is unusable'
          action: '`atelier doctor` names them, with the cause and the remedy. Apply it and restart them; `atelier member drain ID` keeps jobs away until then. If the CPU is intended, start them with `--backend cpu`.'

      - alert: AtelierSelfTestWarning
        expr: sum by (job) (atelier_engine_self_test_warning + atelier_attached_self_test_warnings) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'The self-test of {{ $value }} nodes or workers suggests that their images are wrong'
          action: '`atelier doctor` names them, with the likely cause. Look at an image from one of them. If it is wrong, `atelier member drain ID` keeps jobs away until you have replaced its model files.'

      - alert: AtelierWorkersUnusable
        expr: max by (job) (atelier_unusable_workers) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} ephemeral workers are drained or out of rotation, and get no jobs'
          action: '`atelier doctor` and `atelier worker list` name them. Stop their machines, or resume them.'

      - alert: AtelierModelsDiffer
        expr: |
          count by (job) (count by (job, version) (atelier_model_info{class!~"(upstream|comfyui).*"} or atelier_attached_worker_models)) > 1
            unless max by (job) (atelier_model_rollout_phase{phase=~"probing|canary|switching"}) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'The nodes and workers run {{ $value }} different model versions'
          action: '`atelier doctor` shows the version on each node.'

      - alert: AtelierModelMismatch
        # A node that fetches the pinned version needs a few minutes.
        expr: atelier_model_version_mismatch > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} gets no jobs: its model differs from the active version in {{ or $labels.file "its files" }}'
          action: '`atelier doctor` lists the files. After `atelier model adopt NAME`, the node fetches the active version.'

      - alert: AtelierRolloutRolledBack
        # Resolves after a day, or when the next rollout starts.
        expr: max by (job, cause) (atelier_model_rolled_back{cause!="requested"}) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'A model rollout was rolled back automatically: {{ $labels.cause }}'
          action: 'The stable version is still active. `atelier model status` shows the node and the error.'

      - alert: AtelierRolloutStalled
        expr: max by (job) (atelier_model_rollout_stalled) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'A model rollout is paused or late, and is rolled back at its deadline'
          action: '`atelier doctor` and `atelier model status` show what it waits for.'

      - alert: AtelierServedModelsDiffer
        expr: max by (job, model) (atelier_served_workers_mismatched) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'The workers of {{ $labels.model }} have different models'
          action: '`atelier doctor` names the workers and their models.'

      - alert: AtelierModelStorageFault
        expr: atelier_model_storage_fault > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} cannot store or fetch a model version'
          action: '`atelier doctor` gives the cause. Free disk space, or start a node that has the files.'

      - alert: AtelierOnStandby
        expr: max by (job, region) (atelier_region_active{role="standby"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: 'The cluster serves from its standby region, {{ $labels.region }}'
          action: '`atelier region status` shows the cause. Restore the primary; `atelier region failback` returns to it at once.'

      - alert: AtelierRegionFlaps
        # The count stays after the last failback, so only a rise alerts.
        expr: max by (job) (atelier_region_relapses >= 2 and delta(atelier_region_relapses[1h]) > 0)
        labels: {severity: ticket}
        annotations:
          summary: 'The primary region failed again after each of {{ $value }} failbacks'
          action: 'Hold the standby with `atelier region switch NAME` until the primary is repaired.'

      - alert: AtelierStandbySmall
        # A node that loads a model has no ready slots for a few minutes.
        expr: max by (job) (atelier_standby_capacity_ratio) < 0.5
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'The standby has {{ $value | humanizePercentage }} of the capacity of the primary region'
          action: 'Start, resume or add standby workers. `atelier region status` shows the ready slots.'

      - alert: AtelierStandbyModelDiffers
        expr: max by (job) (atelier_standby_model_mismatch) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'The standby has another model version than the primary region'
          action: '`atelier doctor` names the versions. After `atelier model adopt NAME`, the nodes fetch the active one.'

      - alert: AtelierImagesInOneRegion
        expr: max by (job) (atelier_artifacts_in_one_region) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'At least {{ $value }} images have copies in only one region'
          action: 'They are copied once another region responds and has disk space. Check both with `atelier doctor`.'

      - alert: AtelierFileMissing
        # The leader's report can be 5 minutes old, and a restart of the holders must not page.
        expr: max by (job, kind, name) (atelier_inventory_at_risk{condition="missing"}) > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: 'No responding member has the {{ $labels.kind }} {{ $labels.name }}'
          action: 'Start the nodes that are down, or upload it again. `atelier doctor` tells which.'

      - alert: AtelierFileLacksCopies
        # Copying a large model takes minutes.
        expr: max by (job, kind, name) (atelier_inventory_at_risk{condition!="missing"}) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: 'The {{ $labels.kind }} {{ $labels.name }} has too few copies, or is in one region only'
          action: '`atelier doctor` names its holders. Start the nodes that are down, and check the free disk space.'

      - alert: AtelierImagesLackCopies
        # The counts include the files that the two alerts above name.
        expr: |
          max by (job) (atelier_inventory_missing + atelier_inventory_short)
            - on (job) (
              count by (job) (max by (job, kind, name) (atelier_inventory_at_risk))
                or on (job) 0 * max by (job) (atelier_inventory_missing)
            ) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value }} images or files of jobs are missing or lack copies'
          action: '`atelier doctor` names some of the jobs, and gives the remedy.'

      - alert: AtelierWorkerOutOfRotation
        expr: atelier_worker_in_rotation == 0 unless atelier_worker_breaker_open > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} is out of rotation'
          action: '`atelier doctor` names the rule. Check the disk, the CPU load and the network of the node.'

      - alert: AtelierBreakerOpen
        expr: atelier_worker_breaker_open > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'The circuit breaker of {{ $labels.instance }} is open, so other workers get its jobs or they wait'
          action: 'Its log shows why its attempts fail. It returns when its probe images succeed.'

      - alert: AtelierWorkerSlow
        expr: atelier_worker_slow > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'Node {{ $labels.instance }} is several times slower than the others of its class'
          action: 'Check its GPU for throttling and for other processes. `atelier region status` compares the workers.'

      - alert: AtelierDrillOverdue
        # Only with a primary region. 0 means never.
        expr: |
          time() - max by (job) (atelier_last_drill_timestamp_seconds) > 90 * 86400
            and on (job) atelier_region_active
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'There has been no drill for 90 days'
          action: 'Run `atelier drill region NAME --report drill.html` with the name of the primary region.'

      - alert: AtelierPicturesDiffer
        # Every node compares the results of all nodes.
        expr: max by (job) (increase(atelier_output_hash_mismatch_total[1h])) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'Identical requests produced different images in one determinism class'
          action: 'The nodes log both job ids, and `atelier job show` names the node that ran each. Drain the faulty node: its GPU or memory may be failing.'

      # A ticket two weeks ahead, and a page two days ahead.
      - alert: AtelierCertificateExpires
        expr: atelier_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: ticket}
        annotations: &certificate
          summary: 'The certificate in {{ $labels.setting }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          action: 'Replace the file that this key names. The node reloads it without a restart; confirm with `atelier doctor`.'
      - alert: AtelierCertificateExpires
        expr: atelier_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        labels: {severity: page}
        annotations: *certificate

      - alert: AtelierKeyExpires
        expr: max by (job, key) (atelier_key_expiry_timestamp_seconds) - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          summary: 'The key {{ $labels.key }} expires within two weeks, or has expired'
          action: 'Give its client a new key, and then run `atelier key revoke` for this one. `atelier key list` shows the date.'

      # One mistyped key is no alert.
      - alert: AtelierKeysRefused
        expr: sum by (job) (increase(atelier_refused_keys_total[15m])) > 10
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value | humanize }} requests with an API key were refused in 15 minutes'
          action: 'The nodes log "refused an API key" with its id, address and route. A client has an old key, or a key has leaked.'

      - alert: AtelierDiskLow
        expr: atelier_disk_free_bytes / atelier_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'Node {{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk free'
          action: 'Free disk space: a node with a full disk stops participating. `atelier config set retention.jobs=N` keeps fewer images.'

      - alert: AtelierDiskSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (rate(atelier_raft_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'The p99 fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}'
          action: 'This delays every job and can cause elections. Check what else uses the disk; `atelier doctor` measures it.'

      - alert: AtelierNoSnapshots
        expr: atelier_raft_applied_index - atelier_raft_snapshot_index > 200000
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'The last snapshot on {{ $labels.instance }} is {{ $value | humanize }} entries old'
          action: 'Its Raft log keeps growing, which slows the next start. Check its log output and free disk space.'

      - alert: AtelierBackupOld
        # Only nodes that back up report this, and one recent backup is enough. 0 means never.
        expr: time() - max by (job) (atelier_last_backup_timestamp_seconds) > 2 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'There has been no backup for two days'
          action: '`atelier doctor` gives the cause. `atelier cluster backup` takes a backup now.'

      - alert: AtelierArchiveStalled
        # Every node reports the same backlog; one that is cut off reports an outdated one.
        expr: min by (job) (atelier_archive_oldest_age_seconds) > 900
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'A kept job has awaited archiving for {{ $value | humanizeDuration }}'
          action: '`atelier doctor` gives the cause. Repair the object storage; archiving then resumes by itself. At `archive.backlog_max`, new jobs to be kept are rejected.'

      - alert: AtelierWebhooksStalled
        expr: min by (job) (atelier_webhook_oldest_age_seconds) > 300
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'A webhook has been due for {{ $value | humanizeDuration }}'
          action: '`atelier doctor` names the receiver and the cause. Repair the receiver; attempts continue for 24 hours, and `atelier webhook redeliver JOB` makes one at once.'

      - alert: AtelierStorageBackupFails
        # A follower reports 1 only if its own requests to the bucket fail.
        expr: atelier_storage_backup_failing == 1
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} cannot back up to object storage'
          action: 'Jobs are not affected. `atelier doctor` says whether the bucket is unreachable, full or denies access. After the fix, `atelier cluster backup` takes a backup now.'

      - alert: AtelierStorageBackupIncomplete
        expr: min by (job) (atelier_storage_backup_missing and on (job, instance) atelier_last_backup_timestamp_seconds{directory=~".+://.*"}) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'The newest backup in object storage lacks {{ $value }} images or model files'
          action: 'No node could supply them at the time. `atelier doctor` names what is still missing, and why. Resolve that, then run `atelier cluster backup`. Until then, a restore has to choose between this backup and an older one.'

      - alert: AtelierBackupPruneFails
        expr: atelier_backup_prune_failing == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: '{{ $labels.instance }} cannot delete old backups'
          action: '`atelier doctor` gives the cause. Until it is fixed, the backups take more and more space.'

      - alert: AtelierBackupOfOtherCluster
        expr: max by (job) (atelier_backup_other_clusters) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'Another cluster with this name has backups; these nodes may have lost their disks'
          action: '`atelier doctor` prints the command that restores that cluster.'

      - alert: AtelierCardHot
        expr: atelier_gpu_temperature_celsius > 90
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'GPU {{ $labels.gpu }} on {{ $labels.instance }} is at {{ $value }} °C'
          action: 'It will throttle, then shut down. Check the cooling; `atelier member drain` removes the load.'

      - alert: AtelierWorkerCardHot
        # By cluster, because a worker can move to another node.
        expr: max by (job) (atelier_attached_gpu_temperature_max_celsius) > 90
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'The GPU of an ephemeral worker is at {{ $value }} °C'
          action: '`atelier doctor` names its host. It will throttle, then shut down; `atelier member drain` removes the load.'
