"""nginx with an empty response, which shows what a TLS connection for each poll costs on this host."""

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


def start_nginx(testbed, port):
    (testbed.directory / "nginx.conf").write_text(CONFIGURATION.replace("PORT", str(port)))
    return testbed.process("nginx", "-p", testbed.directory, "-c", "nginx.conf", ready=port)
