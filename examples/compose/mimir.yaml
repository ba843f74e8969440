# Mimir as a single process without replication, for demonstration only.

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

# One directory per tenant.
ruler_storage:
  backend: local
  local:
    directory: /etc/rules

limits:
  # A gateway that was down for minutes delivers its backlog after newer samples of the same series.
  out_of_order_time_window: 1h

usage_stats:
  enabled: false
