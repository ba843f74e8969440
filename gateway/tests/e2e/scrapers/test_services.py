"""The receivers for the host, nginx, Redis, PostgreSQL and Docker report correct values and recover from failures.

The servers listen on the receivers' default endpoints.
"""

import os
from pathlib import Path

from e2e.exporters_compare.databases import postgres_programs
from e2e.harness import REPOSITORY, http, run
from e2e.harness.docker_engine import Engine
from e2e.scrapers.gateway import SERVERS, Gateway, expect, scrapers_suite

pytestmark = scrapers_suite(SERVERS, "dockerd", "openssl", "postgresql")

CATALOGS = REPOSITORY / "gateway/components/otelcol/receivers/catalog"
UNPRIVILEGED = {"user": 65534, "group": 65534, "extra_groups": [], "cwd": "/run"}
CERTIFICATE, KEY = "/run/tls.crt", "/run/tls.key"
PASSWORD = "it's a secret"
NGINX = """daemon off; master_process off; user root; pid /run/nginx.pid; events {}
http { access_log off; server { listen 8080; location /status { stub_status; } location / { return 503; } } }"""
SCHEMA = r"""
CREATE USER monitoring PASSWORD 'it''s a secret' IN ROLE pg_monitor;
CREATE DATABASE closed; REVOKE CONNECT ON DATABASE closed FROM PUBLIC;
CREATE DATABASE shop;
\c shop
CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders SELECT generate_series(1, 42);
CREATE FUNCTION one() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'; SELECT one(), pg_switch_wal();
"""


def all_metrics(receiver):
    rows = (CATALOGS / f"{receiver}.txt").read_text().splitlines()[1:]
    return {row.split()[0]: {"enabled": True} for row in rows if not row.endswith("attribute")}


def psql(database="postgres"):
    return [postgres_programs() / "psql", "-h", "/run", "-U", "postgres", "-v", "ON_ERROR_STOP=1", database]


def sql(text, database="postgres", **options):
    return run(*psql(database), input=text, **options)


def start_postgres(testbed):
    """Starts a primary, and a standby on port 5433."""
    programs = postgres_programs()
    initdb = "-D primary -U postgres --no-sync --auth-local=trust --auth-host=scram-sha-256"
    run(programs / "initdb", *initdb.split(), **UNPRIVILEGED)
    server = (programs / "postgres", "-k", "/run")
    settings = ("--ssl=on", f"--ssl_cert_file={CERTIFICATE}", f"--ssl_key_file={KEY}", "--track_functions=all")
    testbed.process(*server, "-D", "primary", *settings, "--archive_mode=on", "--archive_command=true", **UNPRIVILEGED)
    expect("PostgreSQL is ready", lambda: sql("SELECT 1", check=False).returncode == 0)
    sql(SCHEMA)
    run(programs / "pg_basebackup", "-h", "/run", "-U", "postgres", "-D", "standby", "-R", "-c", "fast", **UNPRIVILEGED)
    testbed.process(*server, "-D", "standby", "-p", 5433, **UNPRIVILEGED)


def start_servers(testbed):
    """Returns Docker and Redis."""
    request = f"openssl req -x509 -newkey rsa:2048 -nodes -keyout {KEY} -out {CERTIFICATE} -subj /CN=localhost"
    extensions = ("-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:false")
    run(*request.split(), *extensions, **UNPRIVILEGED)
    Path("/run/nginx.conf").write_text(NGINX)
    testbed.process(SERVERS.path / "bin/nginx", "-e", "stderr", "-c", "/run/nginx.conf", ready=8080)
    start_postgres(testbed)
    engine = Engine(testbed, "/run")
    engine.run("/bin/sleep", ["600"], {"team": "blue"}, limits={"Memory": 64 << 20})
    tls = ("--tls-port", 6380, "--tls-cert-file", CERTIFICATE, "--tls-key-file", KEY, "--tls-auth-clients", "no")
    flags = ("--requirepass", PASSWORD, "--unixsocket", "/run/redis.sock", *tls)
    return engine, testbed.process(SERVERS.path / "bin/redis-server", *flags, ready=6379)


def write_nfs_host(root):
    """Returns the root of a host with NFS counters. The real ones need kernel modules, which a test must not load."""
    counters = root / "proc/net/rpc"
    counters.mkdir(parents=True)
    (root / "proc/stat").write_text(Path("/proc/stat").read_text())
    common = "net 9 4 5 6\nproc3 2 0 7\nproc4 2 0 8\n"
    (counters / "nfs").write_text(common + "rpc 15 1 2\n")
    server = "rpc 15 3 1 1 1\nrc 1 2 3\nfh 1 0 0 0 0\nio 10 20\nth 8 0\nproc4ops 4 0 0 0 11\n"
    (counters / "nfsd").write_text(common + server)
    return str(root)


def start_gateway(testbed):
    redis = {"endpoint": "localhost:6379", "password": PASSWORD}
    postgres = {"username": "monitoring", "password": PASSWORD}
    host = {name: {} for name in ("disk", "filesystem", "load", "memory", "network", "paging", "processes")}
    host |= {"cpu": {"metrics": all_metrics("hostmetrics")}, "system": {}, "process": {"include": {"names": ["nginx"]}}}
    verified = {"ca_file": CERTIFICATE, "insecure_skip_verify": False}
    return Gateway(testbed, {
        "docker_stats": {"metrics": all_metrics("docker_stats"), "container_labels_to_metric_labels": {"team": "team"}},
        "hostmetrics": {"scrapers": host},
        "hostmetrics/nfs": {"root_path": write_nfs_host(testbed.directory / "nfs-host"), "scrapers": {"nfs": {}}},
        "httpcheck": {"targets": [{"endpoints": ["http://localhost:8080/", "http://localhost:1"]}]},
        "nginx": {"endpoint": "http://localhost:8080/status"},
        "postgresql": postgres | {"metrics": all_metrics("postgresql")},
        "postgresql/shop": postgres | {"databases": ["shop"]},
        "postgresql/tls": postgres | {"databases": ["postgres"], "tls": verified},
        "postgresql/unix": postgres | {"databases": ["postgres"], "endpoint": "run:5433", "transport": "unix"},
        "postgresql/wrong": postgres | {"password": "wrong"},
        "redis": redis | {"metrics": all_metrics("redis")},
        "redis/tls": redis | {"endpoint": "localhost:6380", "username": "default", "tls": verified},
        "redis/unix": redis | {"endpoint": "/run/redis.sock", "transport": "unix"},
        "redis/wrong": redis | {"password": "wrong"},
    })


def check_values(gateway):
    def equals(expected, metric, *values):
        expect(f"{metric} {list(values)} is {expected}", lambda: gateway.value(metric, *values) == expected)

    for _ in range(500):
        http("http://localhost:8080/status", timeout=10)
    expect("nginx counts requests", lambda: (gateway.value("nginx.requests") or 0) > 500)
    equals(1, "httpcheck.status", "503", "5xx")
    equals(1, "httpcheck.error", "http://localhost:1")
    run(SERVERS.path / "bin/redis-cli", "-n", 3, "-a", PASSWORD, "mset", "a", "1", "b", "2")
    equals(2, "redis.db.keys", "3")
    equals(1, "redis.cmd.calls", "mset")
    equals(42, "postgresql.operations", "shop", "public.orders", "ins")
    equals(16384, "postgresql.index.size", "orders_pkey")
    equals(64 << 20, "container.memory.usage.limit", "check:1", "blue")
    equals(1, "container.pids.count")
    equals(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"), "system.memory.limit")
    equals(os.sysconf("SC_NPROCESSORS_ONLN"), "system.cpu.logical.count")
    equals(1, "process.threads", "nginx", "root")
    equals(15, "nfs.client.rpc.count")
    equals(8, "nfs.client.operation.count", "READ")
    equals(20, "nfs.server.io", "transmit")

    # These need a Redis replica, swap space, connection tracking or an x86 CPU.
    optional = ("redis.replication.replica", "system.paging.u", "system.network.conntrack", "system.cpu.frequency")
    names = [name for receiver in ("hostmetrics", "nginx", "postgresql", "redis") for name in all_metrics(receiver)]
    required = {name for name in names if not name.startswith(optional)}
    sql("CREATE TABLE replicated ()")
    expect(f"all {len(required)} metrics have values", lambda: required <= {point[0] for point in gateway.points})


def check_restricted_postgres(testbed, gateway):
    testbed.process(*psql("shop"), "-c", "BEGIN; TRUNCATE orders; SELECT pg_sleep(600)")
    expect("the lock is reported", lambda: gateway.value("postgresql.database.locks", "orders", "AccessExclusiveLock"))
    sql("REVOKE CONNECT ON DATABASE postgres FROM PUBLIC")
    expect("postgres is closed", lambda: "permission denied" in gateway.health("postgresql.default"))
    sql("CREATE TABLE carts (id int PRIMARY KEY)", "shop")
    expect("other tables are still reported", lambda: gateway.value("postgresql.table.size", "public.carts") == 0)
    expect("other indexes are still reported", lambda: gateway.value("postgresql.index.size", "carts_pkey"))


def test_service_receivers(testbed):
    engine, redis = start_servers(testbed)
    gateway = start_gateway(testbed)

    def reports(receiver, text):
        expect(f"{receiver} reports {text!r}", lambda: text in gateway.health(receiver))

    for database in ("redis", "postgresql"):
        reports(f"{database}.default_tls", "succeeded")
        reports(f"{database}.default_unix", "succeeded")
        reports(f"{database}.default_wrong", "password")
    reports("postgresql.default", 'database "closed"')
    check_values(gateway)
    services = ("httpcheck.status", "nginx.requests", "postgresql.operations", "redis.db.keys")
    gateway.check_kill("container.pids.count", "system.memory.limit", *services)
    sql("DROP DATABASE closed")
    reports("postgresql.default", "succeeded")
    check_restricted_postgres(testbed, gateway)
    redis.kill()
    reports("redis.default", "refused")
    redis.start()
    reports("redis.default", "succeeded")
    engine.stop()
    reports("docker_stats.default", "succeeded")
