# Sends every alert to one webhook. Replace `url` with your own receiver.
route:
  receiver: operators
  group_by: [alertname]
  group_wait: 5s
  group_interval: 1m
  repeat_interval: 4h
receivers:
  - name: operators
    webhook_configs:
      - url: http://127.0.0.1:9094/
        send_resolved: true
# Suppresses the alerts that follow from having no leader.
inhibit_rules:
  - source_matchers: [alertname = AtelierNoLeader]
    target_matchers: [alertname =~ "AtelierQueueOld|AtelierCallsFail|AtelierHttpFails|AtelierNotReady|AtelierSlow"]
    # Within the same cluster.
    equal: [job]
