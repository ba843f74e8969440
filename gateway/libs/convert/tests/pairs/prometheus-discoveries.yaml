# Every supported service discovery that prometheus.yaml does not cover.
scrape_configs:
  - job_name: files
    body_size_limit: 10MB
    file_sd_configs:
      - files: [targets/*.yaml]
    http_sd_configs:
      - url: https://targets.example
  - job_name: clusters
    consul_sd_configs:
      - server: consul.example:8500
        services: [shop]
    eureka_sd_configs:
      - server: http://eureka.example/eureka
    marathon_sd_configs:
      - servers: [https://marathon.example]
    nomad_sd_configs:
      - server: http://nomad.example:4646
    puppetdb_sd_configs:
      - url: https://puppet.example
        query: resources { type = "Package" }
  - job_name: containers
    docker_sd_configs:
      - host: unix:///var/run/docker.sock
    dockerswarm_sd_configs:
      - host: unix:///var/run/docker.sock
        role: tasks
  - job_name: machines
    ec2_sd_configs:
      - region: eu-north-1
        port: 9100
        filters:
          - name: tag:team
            values: [shop]
    lightsail_sd_configs:
      - region: eu-north-1

remote_write:
  - url: https://mimir.example/api/v1/push
