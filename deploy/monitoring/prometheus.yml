# The Prometheus of compose.yaml.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: enroute
    authorization:
      credentials_file: /run/secrets/token
    static_configs:
      - targets: ["broker1:7480", "broker2:7480", "broker3:7480"]
