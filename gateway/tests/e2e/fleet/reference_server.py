"""nginx with an empty response, which shows what a TLS connection for each poll costs on this host."""

import socket
import subprocess

from fleet_bed import FleetBed, wait_until

CONFIGURATION = """
daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {}
http {
    access_log off;
    keepalive_timeout 0;
    default_type application/proto;
    server {
        listen 127.0.0.1:PORT ssl;
        ssl_protocols TLSv1.3;
        ssl_certificate tls/gateway.crt;
        ssl_certificate_key tls/gateway.key;
        return 200 "";
    }
}
"""


def start_nginx(bed: FleetBed, port: int) -> int:
    """Returns the process ID."""
    (bed.directory / "nginx.conf").write_text(CONFIGURATION.replace("PORT", str(port)))
    process = bed.enter_context(subprocess.Popen(["nginx", "-p", bed.directory, "-c", "nginx.conf"]))
    bed.callback(process.kill)

    def is_listening() -> bool:
        with socket.create_connection(("127.0.0.1", port)):
            return True

    wait_until("nginx listens", is_listening)
    return process.pid
