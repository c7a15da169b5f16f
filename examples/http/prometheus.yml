# Watches a broker that serves HTTP:
#
#     enroute run --http
#     prometheus --config.file=examples/http/prometheus.yml
global:
  scrape_interval: 15s
scrape_configs:
  - job_name: enroute
    static_configs:
      - targets: ["127.0.0.1:7480"]
    # Where the gateway has users, with a token from `enroute token prometheus --monitor`:
    # authorization:
    #   credentials_file: /etc/prometheus/enroute.token
