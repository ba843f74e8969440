"""The real backends, and the nginx in front of one. They listen only on loopback. Start them with `testbed.adopt`."""

import json

from e2e.alloy.backends import CORTEX
from e2e.harness import Process, free_port, free_ports, http, programs, wait_until

NGINX = """
daemon off;
master_process off;
pid DIRECTORY/nginx.pid;
events {}
http {
  log_format statuses '$status $http_x_scope_orgid';
  client_body_temp_path DIRECTORY/body;
  proxy_temp_path DIRECTORY/proxy;
  fastcgi_temp_path DIRECTORY/fastcgi;
  uwsgi_temp_path DIRECTORY/uwsgi;
  scgi_temp_path DIRECTORY/scgi;
  access_log off;
  split_clients $request_id $fault_of_request { 33% 500-to-a-third; * none; }
  map $content_length $fault_of_size { "~^[0-9]{5}" 400-from-10-kB; default none; }
  server {
    listen 127.0.0.1:PORT;
    location = /-/ready { return 200; }
    location / {
      access_log DIRECTORY/access.log statuses;
      if (-f DIRECTORY/fault-401) { return 401; }
      if (-f DIRECTORY/fault-500) { return 500; }
      if (-f DIRECTORY/fault-503) { add_header Retry-After 2 always; return 503; }
      if (-f DIRECTORY/fault-$fault_of_request) { return 500; }
      if (-f DIRECTORY/fault-$fault_of_size) { return 400; }
      # The tenant header of VictoriaLogs.
      proxy_set_header AccountID $http_x_scope_orgid;
      proxy_pass http://127.0.0.1:UPSTREAM;
    }
  }
}
"""


class Nginx(Process):
    """A reverse proxy that counts requests and injects faults."""

    def __init__(self, directory, upstream):
        self.directory, port = directory, free_port()
        self.url = f"http://127.0.0.1:{port}"
        text = NGINX.replace("PORT", str(port)).replace("UPSTREAM", str(upstream)).replace("DIRECTORY", str(directory))
        (directory / "nginx.conf").write_text(text)
        command = ["nginx", "-e", "stderr", "-c", directory / "nginx.conf"]
        super().__init__(command, directory / "nginx.log", ready=f"{self.url}/-/ready")

    def set_fault(self, fault):
        """Replaces the fault with one that the configuration names, or with None."""
        previous = set(self.directory.glob("fault-*"))
        if fault:
            (self.directory / f"fault-{fault}").touch()
        for file in previous:
            file.unlink()

    def statuses(self, tenant=None):
        """The status of each request so far."""
        requests = (line.split() for line in (self.directory / "access.log").read_text().splitlines())
        return [int(status) for status, sender in requests if tenant in (None, sender)]


class Backend(Process):
    """`count` returns the number of distinct samples or lines that are stored under a name."""

    ready_path = "/-/ready"
    tenants = ("1",)
    write_path = "/api/v1/write"
    otlp_path = "/api/v1/otlp"

    def __init__(self, command, port, log, **options):
        self.port, self.url = port, f"http://127.0.0.1:{port}"
        super().__init__(command, log, ready=self.url + self.ready_path, **options)

    def query(self, path, tenant, parameters):
        headers = {"X-Scope-OrgID": tenant, "AccountID": tenant}
        return http(self.url + path, params=parameters, headers=headers, timeout=120).content.decode()


class Prometheus(Backend):
    tool = programs.PROMETHEUS_3

    def __init__(self, directory):
        port = free_port()
        command = [
            self.tool.path,
            "--config.file=/dev/null",
            f"--storage.tsdb.path={directory}/tsdb",
            f"--web.listen-address=127.0.0.1:{port}",
            "--web.enable-remote-write-receiver",
            "--web.enable-otlp-receiver",
        ]
        super().__init__(command, port, directory / "prometheus.log")

    def count(self, name, tenant):
        return count_in_range(self, "/api/v1/query", name, tenant)


def count_in_range(backend, path, name, tenant):
    response = backend.query(path, tenant, {"query": f"sum(count_over_time({name}[6h]))"})
    return sum(int(series["value"][1]) for series in json.loads(response)["data"]["result"])


class Cortex(Backend):
    tool = programs.CORTEX
    ready_path = "/ready"
    tenants = ("1", "2")
    write_path = "/api/v1/push"

    def __init__(self, directory):
        port, grpc, gossip = free_ports(3)
        self.limits = directory / "limits.yaml"
        self.limits.write_text("{}")
        (directory / "cortex.yaml").write_text(CORTEX.format(folder=directory, http=port, grpc=grpc))
        command = [
            self.tool.path,
            f"-config.file={directory}/cortex.yaml",
            "-target=distributor,ingester,querier",
            f"-querier.store-gateway-addresses=127.0.0.1:{grpc}",
            f"-querier.active-query-tracker-dir={directory}/queries",
            # On a busy host, the default of two seconds causes a 500 for a request that is stored.
            "-distributor.remote-timeout=20s",
            "-ingester.out-of-order-time-window=0s",
            f"-runtime-config.file={self.limits}",
            "-runtime-config.reload-period=250ms",
            "-distributor.ha-tracker.enable",
            "-distributor.ha-tracker.enable-for-all-users",
            "-distributor.ha-tracker.store=memberlist",
            "-memberlist.bind-addr=127.0.0.1",
            "-memberlist.advertise-addr=127.0.0.1",
            f"-memberlist.bind-port={gossip}",
            f"-memberlist.advertise-port={gossip}",
        ]
        super().__init__(command, port, directory / "cortex.log")

    def set_limits(self, limits):
        """Replaces the runtime configuration, and waits until it applies."""
        before = http(f"{self.url}/runtime_config").text
        draft = self.limits.with_suffix(".new")
        draft.write_text(json.dumps(limits))
        draft.replace(self.limits)
        wait_until(lambda: http(f"{self.url}/runtime_config").text != before, "Cortex has loaded its limits", 120)

    def count(self, name, tenant):
        return count_in_range(self, "/prometheus/api/v1/query", name, tenant)


class VictoriaMetrics(Backend):
    tool = programs.VICTORIA_METRICS
    otlp_path = "/opentelemetry"

    def __init__(self, directory):
        port = free_port()
        flags = [f"-storageDataPath={directory}/victoria", f"-httpListenAddr=127.0.0.1:{port}"]
        super().__init__([self.tool.path, *flags], port, directory / "victoria-metrics.log")

    def count(self, name, tenant):
        http(f"{self.url}/internal/force_flush")
        rows = map(json.loads, self.query("/api/v1/export", tenant, {"match[]": name}).splitlines())
        return len({(str(sorted(row["metric"].items())), at) for row in rows for at in row["timestamps"]})


class VictoriaLogs(Backend):
    tool = programs.VICTORIA_LOGS
    tenants = ("1", "2")
    write_path = "/insert/loki/api/v1/push"
    otlp_path = "/insert/opentelemetry"

    def __init__(self, directory):
        port = free_port()
        flags = [f"-storageDataPath={directory}/victoria", f"-httpListenAddr=127.0.0.1:{port}"]
        super().__init__([self.tool.path, *flags], port, directory / "victoria-logs.log")

    def count(self, name, tenant):
        rows = self.query("/select/logsql/query", tenant, {"query": f"{name} | uniq by (_msg)"})
        return len(rows.splitlines())
