# A Prometheus configuration for three nodes that run with `--http HOST:8001`.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # OrreryNodeDown and OrreryNoTargets select the job by this name.
  - job_name: orrery
    static_configs:
      - targets: ["10.0.0.1:8001", "10.0.0.2:8001", "10.0.0.3:8001"]
    # For nodes with TLS:
    # scheme: https
    # tls_config:
    #   ca_file: /etc/prometheus/orrery-ca.crt
    # For nodes with users, given `user prometheus on >PASSWORD +info` in the ACL file:
    # basic_auth:
    #   username: prometheus
    #   password_file: /etc/prometheus/orrery.password
