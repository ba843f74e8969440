# Every supported integration that static.yaml does not cover.
metrics:
  global:
    remote_write:
      - url: https://mimir.example/api/v1/push

integrations:
  apache_http:
    insecure: true
  blackbox:
    probe_timeout_offset: 1.5
    blackbox_targets:
      - name: shop
        address: https://shop.example
        module: http_2xx
    blackbox_config:
      modules:
        http_2xx:
          prober: http
          http:
            body: 'a: "b"'
            valid_status_codes: [200, 204]
  cadvisor:
    docker_only: true
  consul_exporter:
    server: http://consul.example:8500
  dnsmasq_exporter:
    dnsmasq_address: dns.example:53
  elasticsearch_exporter:
    address: http://search.example:9200
    indices: true
  github_exporter:
    repositories: [shop/api]
  kafka_exporter:
    kafka_uris: [kafka.example:9092]
  memcached_exporter:
    memcached_address: cache.example:11211
  mongodb_exporter:
    mongodb_uri: mongodb://mongo.example:27017
  mssql:
    connection_string: sqlserver://shop:${MSSQL_PASSWORD}@mssql.example:1433
  mysqld_exporter:
    data_source_name: root@(mysql.example:3306)/
    enable_collectors: [info_schema.tables]
    info_schema_tables_databases: shop
  oracledb:
    connection_string: oracle://shop:${ORACLE_PASSWORD}@oracle.example:1521/SHOP
    query_timeout: 3
  postgres_exporter:
    data_source_names: ['postgresql://shop:${PG_PASSWORD}@pg.example:5432/shop']
    autodiscover_databases: true
    exclude_databases: [template0]
  process_exporter:
    process_names:
      - name: '{{.Comm}}'
        cmdline: ['.+']
  redis_exporter:
    redis_addr: redis.example:6379
    check_single_keys: db0=queue, db0=done
  snmp:
    walk_params:
      slow:
        timeout: 10s
    snmp_targets:
      - name: switch
        address: 192.0.2.1
        module: if_mib
        walk_params: slow
  squid:
    address: proxy.example:3128
  statsd_exporter:
    listen_udp: 127.0.0.1:9125
