"""Runs the real backends, each as one process on loopback with its own data directory."""

from e2e.harness import free_port

CORTEX = """
auth_enabled: true
server: {{http_listen_address: 127.0.0.1, http_listen_port: {http}, grpc_listen_address: 127.0.0.1, grpc_listen_port: {grpc}}}
distributor:
  shard_by_all_labels: true
  ring: {{kvstore: {{store: inmemory}}}}
ingester:
  lifecycler:
    address: 127.0.0.1
    min_ready_duration: 0s
    final_sleep: 0s
    ring: {{kvstore: {{store: inmemory}}, replication_factor: 1}}
blocks_storage:
  backend: filesystem
  filesystem: {{dir: {folder}/blocks}}
  bucket_store: {{sync_dir: {folder}/sync}}
  tsdb: {{dir: {folder}/tsdb}}
compactor: {{data_dir: {folder}/compactor, sharding_ring: {{kvstore: {{store: inmemory}}}}}}
frontend_worker: {{match_max_concurrent: true}}
ruler_storage: {{backend: local, local: {{directory: {folder}/rules}}}}
alertmanager: {{external_url: "http://127.0.0.1/alertmanager"}}
alertmanager_storage: {{backend: local, local: {{path: {folder}/rules}}}}
limits:
  enable_native_histograms: true
  max_exemplars: 100000
  out_of_order_time_window: 1h
  ingestion_rate: 10000000
  ingestion_burst_size: 10000000
  max_series_per_metric: 0
  max_series_per_user: 0
"""

LOKI = """
auth_enabled: true
server: {{http_listen_address: 127.0.0.1, http_listen_port: {http}, grpc_listen_address: 127.0.0.1, grpc_listen_port: {grpc}}}
common:
  instance_addr: 127.0.0.1
  path_prefix: {folder}
  replication_factor: 1
  ring: {{kvstore: {{store: inmemory}}}}
  storage: {{filesystem: {{chunks_directory: {folder}/chunks, rules_directory: {folder}/rules}}}}
schema_config:
  configs:
    - {{from: "2024-01-01", store: tsdb, object_store: filesystem, schema: v13, index: {{prefix: index_, period: 24h}}}}
limits_config:
  discover_service_name: []
  ingestion_rate_mb: 1000
  ingestion_burst_size_mb: 1000
  per_stream_rate_limit: 1GB
  per_stream_rate_limit_burst: 1GB
  reject_old_samples: false
  unordered_writes: true
analytics: {{reporting_enabled: false}}
"""

TEMPO = """
multitenancy_enabled: true
server: {{http_listen_address: 127.0.0.1, http_listen_port: {http}, grpc_listen_address: 127.0.0.1, grpc_listen_port: {grpc}}}
distributor:
  receivers: {{otlp: {{protocols: {{grpc: {{endpoint: "127.0.0.1:{otlp_grpc}"}}, http: {{endpoint: "127.0.0.1:{otlp_http}"}}}}}}}}
storage:
  trace: {{backend: local, wal: {{path: {folder}/wal}}, local: {{path: {folder}/blocks}}}}
usage_report: {{reporting_enabled: false}}
"""

# Its components connect to each other through the host's address, so it listens there too.
PYROSCOPE = """
multitenancy_enabled: true
server: {{http_listen_port: {http}, grpc_listen_port: {grpc}}}
analytics: {{reporting_enabled: false}}
"""

CONFIGS = {"cortex": CORTEX, "loki": LOKI, "tempo": TEMPO, "pyroscope": PYROSCOPE}
# With this storage, profiles can be queried immediately.
FLAGS = {"pyroscope": ["-architecture.storage=v1", "-write-path=ingester"]}


def start_real_backend(testbed, programs, name):
    """Returns the base URLs of its own API and of its OTLP/HTTP receiver."""
    directory = testbed.directory / name
    (directory / "rules").mkdir(parents=True)
    ports = {port: free_port() for port in ("http", "grpc", "otlp_grpc", "otlp_http")}
    (directory / "config.yaml").write_text(CONFIGS[name].format(folder=directory, **ports))
    url = f"http://127.0.0.1:{ports['http']}"
    flags = [f"-config.file={directory}/config.yaml", *FLAGS.get(name, [])]
    testbed.process(programs / name, *flags, cwd=directory, ready=f"{url}/ready", start_seconds=90)
    return url, f"http://127.0.0.1:{ports['otlp_http']}"
