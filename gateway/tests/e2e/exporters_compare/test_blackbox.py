"""The `blackbox` exporter matches blackbox_exporter on HTTP, TCP, ICMP, gRPC and DNS probes of local servers."""

import json
import re

from e2e.exporters_compare.exporters import (
    exporters_suite,
    start_builtin,
    start_upstream,
)
from e2e.exporters_compare.expositions import differences, scrape, unexpected
from e2e.exporters_compare.probe_targets import (
    Health,
    Mail,
    create_ca,
    issue_certificate,
    respond_as_site,
    serve_tcp,
)
from e2e.harness import free_port

UPSTREAM = "prometheus-blackbox-exporter"
pytestmark = exporters_suite(UPSTREAM, "dnsmasq", "openssl")

KNOWN = (
    # Durations always vary.
    r"value of probe_\w*(duration|lookup_time)_seconds",
    # An expiry alert must keep firing after the certificate has expired or is rejected for another reason.
    r"refused: (missing|only here): probe_ssl_(earliest_cert_expiry|last_chain_info)",
    # Without TLS, upstream reports a certificate that expired in 1970.
    r"grpc\w*: missing: probe_ssl_earliest_cert_expiry",
    # Exposed for every prober that uses TLS.
    r"grpc_tls: only here: probe_ssl_last_chain_expiry_timestamp_seconds",
)

# This target is not scraped. Each request's parameters select the target and module.
TARGET = """
	target {
		name    = "none"
		address = "127.0.0.1"
	}
"""

DNSMASQ_FLAGS = (
    "--no-daemon",
    "--conf-file=/dev/null",
    "--no-resolv",
    "--no-hosts",
    "--bind-interfaces",
    "--listen-address=127.0.0.1,127.0.0.2",
    "--address=/none.test/",
    "--host-record=a.test,127.0.0.9,::9,7",
    '--txt-record=a.test,some "text",more',
    "--mx-host=a.test,mail.test,5",
    "--srv-host=a.test,web.test,80,1,2",
    "--caa-record=a.test,0,issue,ca.test",
    "--naptr-record=a.test,1,2,u,sip,!a!b!",
    "--auth-zone=zone.test",
    "--local-ttl=7",
    "--auth-server=ns.test,127.0.0.2",
    "--auth-soa=42,me.zone.test",
)
DNS_RECORDS = {
    "A": "a.test.\t7\tIN\tA\t127.0.0.9",
    "TXT": 'a.test.\t7\tIN\tTXT\t"some \\"text\\"" "more"',
    "MX": "a.test.\t7\tIN\tMX\t5 mail.test.",
    "AAAA": "a.test.\t7\tIN\tAAAA\t::9",
    "SRV": "a.test.\t7\tIN\tSRV\t1 2 80 web.test.",
    "CAA": 'a.test.\t7\tIN\tCAA\t0 issue "ca.test"',
    "NAPTR": 'a.test.\t7\tIN\tNAPTR\t1 2 "u" "sip" "!a!b!" .',
}
STARTTLS = (
    {"expect": "^220 ([^ ]+) ESMTP (.+)$", "send": "EHLO ${1}"},
    {"expect": "^250[ -]STARTTLS"},
    {"send": "STARTTLS"},
    {"expect": "^220"},
    {"starttls": True},
    {"send": "EHLO prober"},
    {"expect": "^250 secure"},
)


def web(**settings):
    return {"prober": "http", "timeout": "5s", "http": settings}


def dialogue(*steps, **settings):
    return {"prober": "tcp", "timeout": "2s", "tcp": {"query_response": steps, **settings}}


def ping(**settings):
    return {"prober": "icmp", "icmp": {"preferred_ip_protocol": "ip4", **settings}}


def name_server(**settings):
    return {"prober": "dns", "timeout": "2s", "dns": {"query_name": "a.test", "query_type": "A", **settings}}


def assert_same_probes(testbed, probes):
    """`probes` has the module and the target of each probe, by module name."""
    config = testbed.directory / "modules.yml"
    config.write_text(json.dumps({"modules": {name: module for name, (module, _) in probes.items()}}))
    ours = start_builtin(testbed, "blackbox", {"config_file": str(config)}, TARGET)
    theirs = start_upstream(testbed, UPSTREAM, f"--config.file={config}")
    urls, found = (theirs.url.replace("/metrics", "/probe"), ours.url), []
    for name, (_, target) in probes.items():
        upstream, builtin = (scrape(url, module=name, target=target) for url in urls)
        found += unexpected([f"{name}: {line}" for line in differences(upstream, builtin, builtin, slack=0)], KNOWN)
    assert not found, "\n".join(found)


def test_blackbox_http_probes_match_upstream(testbed):
    trusted = {"ca_file": create_ca(testbed.directory)}
    contexts = (None, issue_certificate(testbed.directory, 100), issue_certificate(testbed.directory, -1))
    plain, secure, expired = (testbed.backend(respond_as_site, tls=context).port for context in contexts)
    site, closed = f"http://127.0.0.1:{plain}", f"127.0.0.1:{free_port()}"
    may_miss = {"header": "X-No", "regexp": "2", "allow_missing": True}
    probes = {
        "plain": (web(), site),
        "no_scheme": (web(), f"127.0.0.1:{plain}/x"),
        "ip6": (web(preferred_ip_protocol="ip6", ip_protocol_fallback=False), site),
        "localhost": (web(preferred_ip_protocol="ip4"), f"http://localhost:{plain}"),
        "closed": (web(), f"http://{closed}"),
        "status": (web(), f"{site}/status?404"),
        "status_valid": (web(valid_status_codes=[404]), f"{site}/status?404"),
        "version": (web(valid_http_versions=["HTTP/1.1"]), site),
        "version_wrong": (web(valid_http_versions=["HTTP/2.0"]), site),
        "redirect": (web(), f"{site}/to?/cookie"),
        "redirect_url": (web(), f"{site}/to?http://localhost:{plain}/x"),
        "redirect_left": (web(follow_redirects=False), f"{site}/to?/x"),
        "redirect_left_valid": (web(follow_redirects=False, valid_status_codes=[302]), f"{site}/to?/x"),
        "redirect_endless": (web(), f"{site}/endless"),
        "redirect_nowhere": (web(), f"{site}/to"),
        "redirect_old": (web(no_follow_redirects=True), f"{site}/to?/x"),
        "to_secure": (web(tls_config=trusted), f"{site}/to?https://localhost:{secure}/"),
        "head": (web(method="HEAD"), site),
        "post": (web(method="POST", body="some", fail_if_body_not_matches_regexp=["^somePOST$"]), f"{site}/echo"),
        "body": (web(fail_if_body_not_matches_regexp=["hello"]), site),
        "body_wrong": (web(fail_if_body_matches_regexp=["hel+o"]), site),
        "header": (web(fail_if_header_not_matches=[{"header": "x-two", "regexp": "2"}]), site),
        "header_wrong": (web(fail_if_header_matches=[{"header": "X-Two", "regexp": "2"}]), site),
        "header_missing": (web(fail_if_header_matches=[{"header": "X-No", "regexp": "2"}]), site),
        "header_may_miss": (web(fail_if_header_matches=[may_miss]), site),
        "host": (web(headers={"Host": "shop.test"}, fail_if_body_not_matches_regexp=["hello shop.test"]), site),
        "gzip": (web(compression="gzip"), f"{site}/gzip"),
        "gzip_wrong": (web(compression="gzip"), site),
        "limit": (web(compression="gzip", body_size_limit="1KB"), f"{site}/gzip"),
        "chunked": (web(), f"{site}/chunked"),
        "credentials": (web(basic_auth={"username": "user", "password": "p"}), f"{site}/secret"),
        "credentials_url": (web(), f"http://user:p@127.0.0.1:{plain}/secret"),
        "agent": (web(), f"{site}/agent"),
        "not_ssl": (web(fail_if_not_ssl=True), site),
        "secure": (web(tls_config=trusted), f"https://localhost:{secure}"),
        "secure_address": (web(tls_config=trusted), f"https://127.0.0.1:{secure}"),
        "secure_name": (web(tls_config=trusted, headers={"Host": "x.test"}), f"https://127.0.0.1:{secure}"),
        "ssl_wrong": (web(tls_config=trusted, fail_if_ssl=True), f"https://localhost:{secure}"),
        "trusts_all": (web(tls_config={"insecure_skip_verify": True}), f"https://localhost:{expired}"),
        "expired_refused": (web(tls_config=trusted), f"https://localhost:{expired}"),
        "unknown_refused": (web(), f"https://localhost:{secure}"),
    }
    assert_same_probes(testbed, probes)


def test_blackbox_tcp_probes_match_upstream(testbed):
    trusted, context = {"ca_file": create_ca(testbed.directory)}, issue_certificate(testbed.directory, 100)
    secure, mail = testbed.backend(tls=context).port, serve_tcp(testbed, Mail, starttls=context)
    closed = f"127.0.0.1:{free_port()}"
    probes = {
        "tcp": (dialogue(), f"localhost:{mail}"),
        "tcp_closed": (dialogue(), closed),
        "tcp_no_port": (dialogue(), "localhost"),
        "tcp_tls": (dialogue(tls=True, tls_config=trusted), f"localhost:{secure}"),
        "tcp_refused": (dialogue(tls=True), f"localhost:{secure}"),
        "mail": (dialogue(*STARTTLS, tls_config=trusted), f"localhost:{mail}"),
        "mail_wrong": (dialogue({"expect": "^220 .*ESMTP", "send": "QUIT"}, {"expect": "^2"}), f"localhost:{mail}"),
        "mail_silent": (dialogue({"expect": "^999"}), f"localhost:{mail}"),
    }
    assert_same_probes(testbed, probes)


def test_blackbox_icmp_probes_match_upstream(testbed):
    probes = {
        "icmp": (ping(), "127.0.0.1"),
        "icmp_localhost": (ping(payload_size=3000), "localhost"),
        "icmp6": (ping(preferred_ip_protocol="ip6", ttl=7), "::1"),
        "icmp_whole": (ping(dont_fragment=True), "127.0.0.1"),
    }
    assert_same_probes(testbed, probes)


def test_blackbox_grpc_probes_match_upstream(testbed):
    trusted, context = {"ca_file": create_ca(testbed.directory)}, issue_certificate(testbed.directory, 100)
    context.set_alpn_protocols(["h2"])
    health, health_tls = serve_tcp(testbed, Health), serve_tcp(testbed, Health, tls=context)
    closed = f"127.0.0.1:{free_port()}"
    probes = {
        "grpc": ({"prober": "grpc", "grpc": {"preferred_ip_protocol": "ip4"}}, f"127.0.0.1:{health}"),
        "grpc_down": ({"prober": "grpc", "grpc": {"service": "down"}}, f"127.0.0.1:{health}"),
        "grpc_gone": ({"prober": "grpc", "grpc": {"service": "gone"}}, f"127.0.0.1:{health}"),
        "grpc_tls": ({"prober": "grpc", "grpc": {"tls": True, "tls_config": trusted}}, f"localhost:{health_tls}"),
        "grpc_closed": ({"prober": "grpc", "grpc": {}}, closed),
    }
    assert_same_probes(testbed, probes)


def test_blackbox_dns_probes_match_upstream(testbed):
    port = free_port()
    testbed.process("dnsmasq", f"--port={port}", *DNSMASQ_FLAGS, ready=port)
    server, closed = f"127.0.0.1:{port}", f"127.0.0.1:{free_port()}"
    probes = {
        "dns": (name_server(), server),
        "dns_tcp": (name_server(transport_protocol="tcp"), server),
        "dns_any": (name_server(query_type=""), server),
        "dns_soa": (name_server(query_type="SOA", query_name="zone.test"), f"127.0.0.2:{port}"),
        "dns_none": (name_server(query_name="none.test"), server),
        "dns_none_valid": (name_server(query_name="none.test", valid_rcodes=["NXDOMAIN"]), server),
        "dns_closed": (name_server(transport_protocol="tcp"), closed),
    }
    for kind, text in DNS_RECORDS.items():
        for rule in ("matches", "all_match", "not_matches", "none_matches"):
            rules = {f"fail_if_{rule}_regexp": [f"^{re.escape(text)}$".replace("\\\t", "\t")]}
            probes[f"dns_{kind}_{rule}"] = (name_server(query_type=kind, validate_answer_rrs=rules), server)
    assert_same_probes(testbed, probes)
