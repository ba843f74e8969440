"""Runs the real backends, each as one process on loopback with its own data directory."""

import os
import subprocess
import time
import urllib.error
import urllib.request

from ports import free_ports

PATIENCE = 90  # seconds until a process is ready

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

# Its components connect to each other through the machine's address, so it listens there too.
PYROSCOPE = """
multitenancy_enabled: true
server: {{http_listen_port: {http}, grpc_listen_port: {grpc}}}
analytics: {{reporting_enabled: false}}
"""


def free_port():
    return free_ports(1)[0]


class Process:
    """A process that responds at an address once it is ready."""

    def __init__(self, name, command, folder, ready):
        os.makedirs(folder, exist_ok=True)
        self.name, self.log, self.ready = name, f"{folder}/log", ready
        with open(self.log, "a") as log:
            self.running = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log)

    def wait(self):
        for _ in range(PATIENCE * 5):
            if self.running.poll() is not None:
                break
            try:
                with urllib.request.urlopen(self.ready, timeout=2):
                    return
            except OSError:
                time.sleep(0.2)
        with open(self.log) as log:
            print("".join(log.readlines()[-30:]))
        raise SystemExit(f"{self.name} does not get ready, see {self.log}")

    def end(self):
        self.running.terminate()
        try:
            self.running.wait(20)
        except subprocess.TimeoutExpired:
            self.running.kill()
            self.running.wait()


class Backend(Process):
    """A backend. `url` is the base of its write and query APIs."""

    def __init__(self, name, configuration, arguments, programs, folder):
        folder = f"{folder}/{name}"
        os.makedirs(f"{folder}/rules", exist_ok=True)
        self.ports = {port: free_port() for port in ("http", "grpc", "otlp_grpc", "otlp_http")}
        with open(f"{folder}/config.yaml", "w") as file:
            file.write(configuration.format(folder=folder, **self.ports))
        self.url = f"http://127.0.0.1:{self.ports['http']}"
        command = [f"{programs}/{name}", f"-config.file={folder}/config.yaml", *arguments]
        super().__init__(name, command, folder, self.url + "/ready")


def start(programs, folder, wanted, running):
    """Starts the requested backends concurrently and adds them to `running`. Returns them by name once all are
    ready.
    """
    known = {
        "cortex": (CORTEX, []),
        "loki": (LOKI, []),
        "tempo": (TEMPO, []),
        # With this storage, profiles can be queried immediately.
        "pyroscope": (PYROSCOPE, ["-architecture.storage=v1", "-write-path=ingester"]),
    }
    backends = {name: Backend(name, *known[name], programs, folder) for name in wanted}
    running += backends.values()
    for backend in backends.values():
        backend.wait()
    return backends
