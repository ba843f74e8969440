scrape_configs:
  - job_name: aws
    aws_sd_configs:
      - role: lightsail
    ecs_sd_configs:
      - clusters: [shop]
        request_concurrency: 5
    elasticache_sd_configs:
      - role_arn: arn:aws:iam::123456789012:role/discovery
        external_id: shop
    msk_sd_configs:
      - port: 11001
    rds_sd_configs:
      - filters:
          - name: engine
            values: [aurora-mysql]
remote_write:
  - url: http://mimir/api/v1/push
