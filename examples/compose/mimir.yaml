# Mimir as one process on one disk: to look at, not to keep data in.

target: all
multitenancy_enabled: true

common:
  storage:
    backend: filesystem
    filesystem:
      dir: /data/shared

blocks_storage:
  storage_prefix: blocks
  bucket_store:
    sync_dir: /data/tsdb-sync
  tsdb:
    dir: /data/tsdb

compactor:
  data_dir: /data/compactor
  sharding_ring:
    kvstore:
      store: inmemory

distributor:
  ring:
    kvstore:
      store: inmemory

ingester:
  ring:
    kvstore:
      store: inmemory
    replication_factor: 1

store_gateway:
  sharding_ring:
    kvstore:
      store: inmemory
    replication_factor: 1

ruler:
  rule_path: /data/ruler

# A folder for each tenant.
ruler_storage:
  backend: local
  local:
    directory: /etc/rules

limits:
  # Every data point of the load has a number, and so a series, of its own.
  max_global_series_per_user: 0
  ingestion_rate: 1000000
  ingestion_burst_size: 5000000
  # Three gateways send beside each other, and a backlog is sent beside what is new.
  out_of_order_time_window: 1h

usage_stats:
  enabled: false
