# Add this to your Prometheus configuration. It scrapes Sekali's internal listener, which must not be public.
scrape_configs:
  - job_name: sekali
    static_configs:
      - targets: ["127.0.0.1:8687"]

rule_files:
  - alerts.yml
