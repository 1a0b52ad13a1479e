# Scrapes every node every 10 s. List your nodes' HTTP addresses (`listen.http`) in `targets`.
global:
  scrape_interval: 10s
  evaluation_interval: 10s
rule_files:
  - rules.yml
alerting:
  alertmanagers:
    - static_configs:
        - targets: ['127.0.0.1:9093']
scrape_configs:
  - job_name: atelier
    static_configs:
      - targets: ['peer-1:7860', 'peer-2:7860', 'peer-3:7860']
