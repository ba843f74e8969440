"""Compares blackbox_exporter with Corten by probing local servers.

Usage: PYTHONPATH=gateway/tests/e2e blackbox.py CORTEN EXPORTER

The arguments are the paths of corten and blackbox_exporter. Requires openssl, and dnsmasq for the DNS probes. Exits
with 0 if all differences are known.
"""

import gzip
import http.server
import json
import os
import re
import socketserver
import ssl
import subprocess
import sys
import tempfile
import threading
import urllib.parse
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from expositions import Exposition, differences, free_port, scrape, tell
from program import corten, original, started

# Known differences and their reasons.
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

Module = dict[str, Any]


def web(**settings: Any) -> Module:
    """Returns an HTTP module."""
    return {"prober": "http", "timeout": "5s", "http": settings}


def dialogue(*steps: dict[str, Any], **settings: Any) -> Module:
    """Returns a TCP module."""
    return {"prober": "tcp", "timeout": "2s", "tcp": {"query_response": list(steps), **settings}}


def name_server(**settings: Any) -> Module:
    """Returns a DNS module."""
    return {"prober": "dns", "timeout": "2s", "dns": {"query_name": "a.test", "query_type": "A", **settings}}


class Site(http.server.BaseHTTPRequestHandler):
    """An HTTP server whose response depends on the path."""

    protocol_version = "HTTP/1.1"

    def log_message(self, *_: Any) -> None:
        """Disables request logging."""

    def do_GET(self) -> None:
        """Handles a GET request."""
        path, _, query = self.path.partition("?")
        body, headers, status = f"hello {self.headers['Host'].split(':')[0]}\n".encode(), {}, 200
        if path == "/status":
            status = int(query)
        elif path == "/to":
            status, headers = 302, {"Location": query, "Set-Cookie": "seen=1; Path=/"}
        elif path == "/endless":
            status, headers = 302, {"Location": path}
        elif path == "/cookie" and "seen=1" not in self.headers.get("Cookie", ""):
            status = 403
        elif path == "/gzip":
            body, headers = gzip.compress(b"x" * 5000), {"Content-Encoding": "gzip"}
        elif path == "/secret" and not self.headers.get("Authorization", "").startswith("Basic dXNlcjpw"):
            status = 401
        elif path == "/agent" and not self.headers["User-Agent"].startswith("Blackbox"):
            status = 400
        elif path == "/echo":
            body = self.rfile.read(int(self.headers.get("Content-Length", 0))) + self.command.encode()
        self.send_response(status)
        headers |= {"Last-Modified": "Sun, 06 Nov 1994 08:49:37 GMT", "X-Two": "1"}
        for name, value in headers.items():
            self.send_header(name, value)
        self.send_header("X-Two", "2")
        if path == "/chunked":
            self.send_header("Transfer-Encoding", "chunked")
            self.end_headers()
            self.wfile.write(b"5\r\nhello\r\n0\r\n\r\n")
            return
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_POST = do_HEAD = do_GET


class Mail(socketserver.StreamRequestHandler):
    """A mock SMTP server that supports the dialogue up to STARTTLS."""

    context: ssl.SSLContext

    def handle(self) -> None:
        """Responds to each line."""
        self.wfile.write(b"220-welcome\r\n220 mail.test ESMTP ready\r\n")
        for line in self.rfile:
            if line.startswith(b"EHLO"):
                self.wfile.write(b"250-" + line[5:].strip() + b"\r\n250 STARTTLS\r\n")
            elif line.startswith(b"STARTTLS"):
                self.wfile.write(b"220 go\r\n")
                stream = self.context.wrap_socket(self.request, server_side=True)
                stream.sendall(b"")
                stream.recv(100)
                stream.sendall(b"250 secure\r\n")
                stream.recv(100)
                return
            else:
                return


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """Encodes an HTTP/2 frame."""
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload


def literal(name: bytes, value: bytes) -> bytes:
    """Encodes an HPACK literal header."""
    return b"\0" + bytes([len(name)]) + name + bytes([len(value)]) + value


class Health(socketserver.StreamRequestHandler):
    """A gRPC health server. Every service is SERVING except `down`, and `gone` is unknown."""

    def handle(self) -> None:
        """Responds to each complete request."""
        try:
            self.rfile.read(24)
            self.wfile.write(frame(4, 0, 0))
            question = b""
            while head := self.rfile.read(9):
                payload = self.rfile.read(int.from_bytes(head[:3], "big"))
                kind, flags, stream = head[3], head[4], int.from_bytes(head[5:], "big")
                if kind in (4, 6) and not flags & 1:
                    self.wfile.write(frame(kind, 1, 0, payload if kind == 6 else b""))
                question += payload if kind == 0 else b""
                if kind == 0 and flags & 1:
                    self.answer(stream, question)
        except (ConnectionError, ssl.SSLError):
            pass

    def answer(self, stream: int, question: bytes) -> None:
        """Sends a response and its status."""
        kind = b"\x88" + literal(b"content-type", b"application/grpc")
        status = b"5" if b"gone" in question else b"0"
        health = b"\x08\x02" if b"down" in question else b"\x08\x01"
        self.wfile.write(frame(1, 4, stream, kind))
        if status == b"0":
            self.wfile.write(frame(0, 0, stream, b"\0" + len(health).to_bytes(4, "big") + health))
        self.wfile.write(frame(1, 5, stream, literal(b"grpc-status", status)))


class Server(socketserver.ThreadingTCPServer):
    """A server that stops when the script exits."""

    daemon_threads = True
    allow_reuse_address = True

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignores errors: a failed probe disconnects early."""


def serve(handler: type[socketserver.BaseRequestHandler], context: ssl.SSLContext | None = None) -> int:
    """Starts a server and returns its port."""
    server = Server(("127.0.0.1", 0), handler)
    if context:
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return int(server.server_address[1])


def certificates(folder: Path) -> Callable[[str], ssl.SSLContext]:
    """Creates a CA and returns a function that issues certificates."""

    def openssl(*arguments: str) -> None:
        subprocess.run(["openssl", *arguments], cwd=folder, check=True, capture_output=True)

    openssl(
        "req",
        "-x509",
        "-newkey",
        "rsa:2048",
        "-nodes",
        "-keyout",
        "ca.key",
        "-out",
        "ca.pem",
        "-days",
        "300",
        "-subj",
        "/C=DE/O=Test, Inc./CN=Authority",
    )
    names = "subjectAltName=DNS:localhost,DNS:*.test,IP:127.0.0.1"
    subject = "/C=DE/ST=B/L=Berlin/O=A+B/OU=one/OU=two/CN=localhost/emailAddress=a@b.test"

    def context(name: str) -> ssl.SSLContext:
        days = {"good": "100", "expired": "-1"}[name]
        Path(folder, "names").write_text(names)
        openssl("req", "-newkey", "rsa:2048", "-nodes", "-keyout", f"{name}.key", "-out", f"{name}.csr", "-subj", subject)
        openssl(
            "x509",
            "-req",
            "-in",
            f"{name}.csr",
            "-CA",
            "ca.pem",
            "-CAkey",
            "ca.key",
            "-CAcreateserial",
            "-days",
            days,
            "-extfile",
            "names",
            "-out",
            f"{name}.pem",
        )
        made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        made.load_cert_chain(folder / f"{name}.pem", folder / f"{name}.key")
        return made

    return context


def cases(folder: Path, names: int) -> dict[str, tuple[Module, str]]:
    """Returns the module and target of each probe, by module name."""
    context = certificates(folder)
    good, plain = context("good"), serve(Site)
    secure, expired = serve(Site, good), serve(Site, context("expired"))
    Mail.context = good
    mail, health = serve(Mail), serve(Health)
    http2 = context("good")
    http2.set_alpn_protocols(["h2"])
    health_tls = serve(Health, http2)
    trusted = {"ca_file": str(folder / "ca.pem")}
    site, closed = f"http://127.0.0.1:{plain}", f"127.0.0.1:{free_port()}"
    ehlo = {"send": "EHLO prober"}
    may_miss = {"header": "X-No", "regexp": "2", "allow_missing": True}

    def ping(**settings: Any) -> Module:
        return {"prober": "icmp", "icmp": {"preferred_ip_protocol": "ip4", **settings}}

    starttls = (
        {"expect": "^220 ([^ ]+) ESMTP (.+)$", "send": "EHLO ${1}"},
        {"expect": "^250[ -]STARTTLS"},
        {"send": "STARTTLS"},
        {"expect": "^220"},
        {"starttls": True},
        ehlo,
        {"expect": "^250 secure"},
    )
    server = f"127.0.0.1:{names}"
    found = {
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
        "tcp": (dialogue(), f"localhost:{mail}"),
        "tcp_closed": (dialogue(), closed),
        "tcp_no_port": (dialogue(), "localhost"),
        "tcp_tls": (dialogue(tls=True, tls_config=trusted), f"localhost:{secure}"),
        "tcp_refused": (dialogue(tls=True), f"localhost:{secure}"),
        "mail": (dialogue(*starttls, tls_config=trusted), f"localhost:{mail}"),
        "mail_wrong": (dialogue({"expect": "^220 .*ESMTP", "send": "QUIT"}, {"expect": "^2"}), f"localhost:{mail}"),
        "mail_silent": (dialogue({"expect": "^999"}), f"localhost:{mail}"),
        "icmp": (ping(), "127.0.0.1"),
        "icmp_localhost": (ping(payload_size=3000), "localhost"),
        "icmp6": (ping(preferred_ip_protocol="ip6", ttl=7), "::1"),
        "icmp_whole": (ping(dont_fragment=True), "127.0.0.1"),
        "grpc": ({"prober": "grpc", "grpc": {"preferred_ip_protocol": "ip4"}}, f"127.0.0.1:{health}"),
        "grpc_down": ({"prober": "grpc", "grpc": {"service": "down"}}, f"127.0.0.1:{health}"),
        "grpc_gone": ({"prober": "grpc", "grpc": {"service": "gone"}}, f"127.0.0.1:{health}"),
        "grpc_tls": ({"prober": "grpc", "grpc": {"tls": True, "tls_config": trusted}}, f"localhost:{health_tls}"),
        "grpc_closed": ({"prober": "grpc", "grpc": {}}, closed),
    }
    found |= {
        "dns": (name_server(), server),
        "dns_tcp": (name_server(transport_protocol="tcp"), server),
        "dns_any": (name_server(query_type=""), server),
        "dns_soa": (name_server(query_type="SOA", query_name="zone.test"), f"127.0.0.2:{names}"),
        "dns_none": (name_server(query_name="none.test"), server),
        "dns_none_valid": (name_server(query_name="none.test", valid_rcodes=["NXDOMAIN"]), server),
        "dns_closed": (name_server(transport_protocol="tcp"), closed),
    }
    records = {
        "A": "a.test.\t7\tIN\tA\t127.0.0.9",
        "TXT": 'a.test.\t7\tIN\tTXT\t"some \\"text\\"" "more"',
        "MX": "a.test.\t7\tIN\tMX\t5 mail.test.",
        "AAAA": "a.test.\t7\tIN\tAAAA\t::9",
        "SRV": "a.test.\t7\tIN\tSRV\t1 2 80 web.test.",
        "CAA": 'a.test.\t7\tIN\tCAA\t0 issue "ca.test"',
        "NAPTR": 'a.test.\t7\tIN\tNAPTR\t1 2 "u" "sip" "!a!b!" .',
    }
    for kind, text in records.items():
        for rule in ("matches", "all_match", "not_matches", "none_matches"):
            rules = {f"fail_if_{rule}_regexp": [f"^{re.escape(text)}$".replace("\\\t", "\t")]}
            module = name_server(query_type=kind, validate_answer_rrs=rules)
            found[f"dns_{kind}_{rule}"] = (module, server)
    return found


def main(program: str, exporter: str) -> int:
    """Runs the comparison and prints the differences."""
    wrong, shown = [], Exposition()
    with tempfile.TemporaryDirectory() as text, ExitStack() as stack:
        folder, names = Path(text), free_port()
        records = [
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
        ]
        flags = ["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--bind-interfaces", f"--port={names}"]
        stack.enter_context(started("dnsmasq", *flags, "--listen-address=127.0.0.1,127.0.0.2", *records))
        probed, config = cases(folder, names), folder / "modules.yml"
        config.write_text(json.dumps({"modules": {name: module for name, (module, _) in probed.items()}}))
        ours = stack.enter_context(corten(program, "blackbox", {"config_file": str(config)}, TARGET))
        theirs = stack.enter_context(original(exporter, f"--config.file={config}"))
        for name, (_, target) in probed.items():
            query = urllib.parse.urlencode({"module": name, "target": target})
            there, here = scrape(f"{theirs.url.replace('/metrics', '/probe')}?{query}"), scrape(f"{ours.url}?{query}")
            wrong += [f"{name}: {line}" for line in differences(there, here, here, slack=0)]
            shown.values |= {(f"{name} {family}", labels): value for (family, labels), value in there.values.items()}
    return tell(wrong, KNOWN, shown)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    os.environ.pop("http_proxy", None)
    sys.exit(main(*sys.argv[1:]))
