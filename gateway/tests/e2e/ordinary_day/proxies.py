"""nginx in front of the backends, and HAProxy in front of the gateways."""

from pathlib import Path

from e2e.harness import Testbed, free_port
from e2e.kubernetes.cluster import HOST
from e2e.ordinary_day.deployment import HostNode

BACKEND_PASSWORD = "backend-secret"
BACKEND_URL = f"https://corten:{BACKEND_PASSWORD}@{HOST}:8443"
AGENT_PORTS = (13100, 14040, 14318, 14320, 19009)

NGINX = """
daemon off;
master_process off;
user root;
pid nginx.pid;
events {{}}
http {{
  client_body_temp_path nginx;
  proxy_temp_path nginx;
  fastcgi_temp_path nginx;
  uwsgi_temp_path nginx;
  scgi_temp_path nginx;
  log_format outcomes '$request_id $status $time_iso8601 $remote_addr $request_time $request';
  access_log off;
  server {{ listen 127.0.0.1:{ready_port}; return 200; }}
  server {{
    listen {host}:8443 ssl http2;
    ssl_certificate tls/gateway.crt;
    ssl_certificate_key tls/gateway.key;
    auth_basic backends;
    auth_basic_user_file htpasswd;
    access_log access.log outcomes;
    location / {{
      # The tenant header of VictoriaLogs.
      proxy_set_header AccountID $http_x_scope_orgid;
      proxy_set_header X-Request-ID $request_id;
      proxy_pass http://127.0.0.1:{recorder_port};
    }}
  }}
  proxy_http_version 1.1;
}}
"""

HAPROXY = """
global
  maxconn 200
  nbthread 1
defaults
  timeout connect 5s
  timeout client 1h
  timeout server 1h
  option redispatch 1
frontend ready
  mode http
  bind 127.0.0.1:{ready_port}
  monitor-uri /-/ready
listen gateways
  bind {addresses}
  balance roundrobin
  option httpchk GET /-/ready
{servers}
"""


def start_nginx(testbed: Testbed, recorder_port: int) -> None:
    directory, port = testbed.directory, free_port()
    (directory / "nginx.conf").write_text(NGINX.format(host=HOST, ready_port=port, recorder_port=recorder_port))
    (directory / "htpasswd").write_text(f"corten:{{PLAIN}}{BACKEND_PASSWORD}\n")
    testbed.process("nginx", "-e", "stderr", "-p", directory, "-c", "nginx.conf", ready=port)


def unacknowledged_requests(directory: Path) -> set[str]:
    """Returns the IDs of the requests whose client did not get a successful response from nginx."""
    rows = (line.split() for line in (directory / "access.log").read_text().splitlines())
    return {request for request, status, *_ in rows if not status.startswith("2")}


def start_haproxy(testbed: Testbed, gateways: list[HostNode]) -> None:
    config, port = testbed.directory / "haproxy.cfg", free_port()
    addresses = ",".join(f"{HOST}:{number}" for number in AGENT_PORTS)
    servers = "\n".join(f"  server {node.name} {node.host.address} check port 4318" for node in gateways)
    config.write_text(HAPROXY.format(ready_port=port, addresses=addresses, servers=servers))
    testbed.process("haproxy", "-f", config, ready=f"http://127.0.0.1:{port}/-/ready")
