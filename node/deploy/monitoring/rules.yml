# What an operator is woken for (page) or reads in the morning (ticket). Each says what to do; `promtool test rules
# rules_test.yml` holds them to it. Figures of the cluster are told by every peer, so they are taken from whichever
# tells the most; those of a peer by itself alone.
groups:
  - name: atelier
    rules:
      - alert: AtelierPeerDown
        # Three checks in a row, 10 s apart: a range of time would hold two or three, by when it is looked at. `up` is told of
        # whatever is scraped, so this is the one rule that needs the job's name of prometheus.yml.
        expr: up{job="atelier"} == 0
        for: 20s
        labels: {severity: page}
        annotations:
          summary: 'Peer {{ $labels.instance }} does not answer'
          action: 'See its log and `atelier doctor`. If the machine is lost: `atelier member replace`.'

      - alert: AtelierNoLeader
        expr: max by (job) (atelier_raft_is_leader) == 0 or absent(atelier_raft_is_leader)
        for: 10s
        labels: {severity: page}
        annotations:
          summary: 'No peer leads: nothing is accepted'
          action: '`atelier doctor --stale` names who is silent. Start them; where a majority is lost for good: `atelier cluster recover`.'

      - alert: AtelierNoQuorumMargin
        expr: |
          sum by (job) (atelier_raft_is_voter)
            <= floor(max by (job) (atelier_raft_members{role="voter"}) / 2) + 1
          and max by (job) (atelier_raft_members{role="voter"}) > 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: 'One more lost peer stops the cluster'
          action: 'Bring the lost peer back, or replace it: `atelier member replace`.'

      - alert: AtelierNotReady
        expr: atelier_ready == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: 'Peer {{ $labels.instance }} is up and does not serve'
          action: 'Ask it why: `curl http://{{ $labels.instance }}/readyz`.'

      - alert: AtelierLeaderFlaps
        # More than four: what `increase` tells of four is a little more than that.
        expr: max by (job) (increase(atelier_raft_leader_changes_total[15m])) > 4.5
        labels: {severity: ticket}
        annotations:
          summary: 'The lead changed hands {{ $value | humanize }} times in 15 minutes'
          action: 'Look at the disks (`atelier doctor` measures them) and the network between the peers.'

      - alert: AtelierFollowerLag
        expr: max by (job, peer) (atelier_raft_follower_lag_entries) > 10000
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: 'Peer {{ $labels.peer }} is {{ $value | humanize }} entries behind'
          action: 'A slow disk or line; if it never catches up, `atelier member replace`.'

      - alert: AtelierQueueOld
        expr: |
          max by (job) (atelier_queue_oldest_age_seconds) > 300
            unless max by (job) (atelier_queue_paused) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: 'A job has waited for {{ $value | humanizeDuration }}'
          action: '`atelier queue stats` says who fills the queue; `atelier top` who draws.'

      - alert: AtelierQueuePaused
        expr: max by (job) (atelier_queue_paused) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'The queue has been paused for an hour'
          action: '`atelier config history` says by whom and why; `atelier queue resume` has jobs drawn again.'

      - alert: AtelierJobsFail
        expr: |
          max by (job) (rate(atelier_jobs_total{outcome="failed"}[5m]))
            > 0.05 * max by (job) (sum by (job, instance) (rate(atelier_jobs_total[5m])))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'More than one job in 20 fails'
          action: '`atelier job list --phase failed`, then `atelier job show` for the error of every attempt.'

      - alert: AtelierCallsFail
        # Of those by which pictures are had: whoever looks at the cluster calls all the time, and is served.
        expr: |
          sum by (job) (rate(atelier_request_duration_seconds_count{api=~"Submit|SubmitBatch|Await|Watch|GetArtifact", outcome=~"unavailable|internal|deadline_exceeded"}[5m]))
            > 0.05 * sum by (job) (rate(atelier_request_duration_seconds_count{api=~"Submit|SubmitBatch|Await|Watch|GetArtifact"}[5m]))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'More than one call in 20 is not served'
          action: '`atelier doctor`; the peers'' logs name the calls at level debug.'

      - alert: AtelierHttpFails
        # Of calls that ask for something to be done, as above. 501 is what a peer cannot do at all, such as enlarging pictures.
        expr: |
          sum by (job) (rate(atelier_http_request_duration_seconds_count{method="POST", status=~"500|503|504"}[5m]))
            > 0.05 * sum by (job) (rate(atelier_http_request_duration_seconds_count{method="POST"}[5m]))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'More than one HTTP call in 20 is not served'
          action: '`atelier doctor`, then `curl` one: a refusal names the bound that is full, such as the calls that are open at a peer.'

      - alert: AtelierKeysFull
        # The bound is 1,000,000; what is kept of each tenant shrinks first.
        expr: max by (job) (atelier_idempotency_keys) > 900000
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: '{{ $value | humanize }} idempotency keys are remembered, of 1,000,000'
          action: 'Soon the oldest are dropped before their 24 hours are over, and a late repeat draws again. `atelier queue stats` says whose jobs they are.'

      - alert: AtelierPicturesCorrupt
        # A peer whose copy is bad fetches another peer's; a disk that loses bits goes on losing them.
        expr: sum by (job, instance) (increase(atelier_artifacts_corrupt_total[1h])) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'Peer {{ $labels.instance }} read pictures that are not what was written'
          action: 'Look at its disk (`dmesg`, `smartctl -a`), then replace it: `atelier doctor` says how.'

      - alert: AtelierSlow
        # Of jobs, whichever way they came: most calls are questions, answered at once. Where no job ends in the range there
        # is no mean, and `for` begins again, so it is as long as that.
        expr: |
          max by (job) (
            rate(atelier_job_duration_seconds_sum{outcome="succeeded"}[5m])
              / rate(atelier_job_duration_seconds_count{outcome="succeeded"}[5m])
          ) > 2
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'A picture takes {{ $value | humanizeDuration }} from submit to end, on average, for five minutes'
          action: '`atelier top`: is it the queue (more peers), or the step (a GPU that is hot or shared)?'

      - alert: AtelierEngineRestarts
        # Three, as above.
        expr: increase(atelier_engine_restarts_total[10m]) > 2.5
        labels: {severity: ticket}
        annotations:
          summary: 'Engines of {{ $labels.instance }} died {{ $value | humanize }} times in 10 minutes'
          action: 'Its log has the last words of each. Drain the peer (`atelier member drain`) while you look.'

      - alert: AtelierEngineUnfit
        expr: atelier_engine_state{state="unfit"} > 0
        labels: {severity: page}
        annotations:
          summary: 'An engine of {{ $labels.instance }} does not start'
          action: '`atelier doctor` has its last error. Fix the cause; the node retries the engine at least every 5 minutes.'

      - alert: AtelierModelsDiffer
        expr: count by (job) (count by (job, version) (atelier_model_info)) > 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: 'The peers draw with {{ $value }} different models'
          action: '`atelier doctor` names who has which.'

      - alert: AtelierPicturesDiffer
        # Every peer compares the pictures of all.
        expr: max by (job) (increase(atelier_output_hash_mismatch_total[1h])) > 0
        labels: {severity: ticket}
        annotations:
          summary: 'One order became two pictures on machines of the same kind'
          action: 'The peers'' logs name both jobs ("one order became two pictures"), `atelier job show` who drew each. Drain the one that is wrong: a card or its memory may be failing.'

      # For the morning, then, if nobody read that, for the night.
      - alert: AtelierCertificateExpires
        expr: atelier_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: ticket}
        annotations: &certificate
          summary: 'The certificate in {{ $labels.setting }} of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}'
          action: 'Put a new one into the file that the setting names: the peer takes it without a restart. `atelier doctor` says whether it did.'
      - alert: AtelierCertificateExpires
        expr: atelier_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        labels: {severity: page}
        annotations: *certificate

      - alert: AtelierDiskLow
        expr: atelier_disk_free_bytes / atelier_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: 'Peer {{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left'
          action: 'Make room; a peer whose disk is full stands aside. `atelier config set retention.jobs=…` keeps fewer pictures.'

      - alert: AtelierDiskSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (rate(atelier_raft_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'The log of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to be durable, once in a hundred'
          action: 'Every job waits for that, and elections follow. What else uses the disk? `atelier doctor` measures it.'

      - alert: AtelierNoSnapshots
        expr: atelier_raft_applied_index - atelier_raft_snapshot_index > 200000
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: 'The last snapshot of {{ $labels.instance }} is {{ $value | humanize }} entries old'
          action: 'Its log grows, and its next start takes long: see its log for why, and the room on its disk.'

      - alert: AtelierBackupOld
        # Peers without `backup.directory` tell nothing, and of those that have one any will do. 0 stands for never.
        expr: time() - max by (job) (atelier_last_backup_timestamp_seconds) > 2 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: 'No backup is younger than two days'
          action: '`atelier doctor` says why, `atelier cluster backup` makes one now.'

      - alert: AtelierCardHot
        expr: atelier_gpu_temperature_celsius > 90
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: 'Card {{ $labels.gpu }} of {{ $labels.instance }} has {{ $value }} °C'
          action: 'It slows down, then stops. Look at the air; `atelier member drain` takes the load off.'
