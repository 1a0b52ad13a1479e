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
    # Files beside this one. The key is from `atelier key create prometheus --role view`.
    # For an open cluster without TLS, delete these three lines.
    scheme: https
    tls_config: {ca_file: ca.pem}
    authorization: {credentials_file: prometheus.key}
    static_configs:
      - targets: ['peer-1:7860', 'peer-2:7860', 'peer-3:7860']
