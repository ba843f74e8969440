"""Compares github-exporter with Corten on a mock GitHub API.

Usage: PYTHONPATH=gateway/tests/e2e github.py CORTEN EXPORTER

The arguments are the paths of corten and github-exporter. Both use a server that this script starts, and neither
contacts GitHub. Exits with 0 if all differences are known.
"""

import json
import sys
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.parse import parse_qs, urlsplit

from expositions import tell
from program import compare, corten, original

REPOSITORY = {
    "name": "gateway",
    "owner": {"login": "shop"},
    "license": {"key": "apache-2.0"},
    "language": "Rust",
    "private": True,
    "fork": False,
    "archived": False,
    "forks": 2,
    "stargazers_count": 30,
    "open_issues": 50,
    "subscribers_count": 4,
    "size": 900,
}

RELEASES: list[object] = [
    {
        "name": "First",
        "tag_name": f"v{number}",
        "assets": [{"name": "a.tar", "download_count": 7, "created_at": "2026-01-02T00:00:00Z"}],
    }
    for number in range(3)
]

# Known differences and their reasons.
KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_",
    # Upstream counts only the first page of pull requests, and counts the rest as issues.
    r"value of github_repo_(open_issues|pull_request_count)",
)


class Api(BaseHTTPRequestHandler):
    """A mock GitHub API with paginated lists."""

    def do_GET(self) -> None:  # noqa: N802
        """Responds from the test data."""
        url = urlsplit(self.path)
        asked = {name: int(values[0]) for name, values in parse_qs(url.query).items()}
        known: dict[str, object] = {"/rate_limit": {}, "/repos/shop/gateway": REPOSITORY}
        lists: dict[str, list[object]] = {
            "/repos/shop/gateway/releases": RELEASES,
            "/repos/shop/gateway/pulls": [{"url": str(number)} for number in range(45)],
        }
        answer, links = known.get(url.path), ""
        if url.path in lists:
            size, page = asked.get("per_page", 30), asked.get("page", 1)
            answer = lists[url.path][(page - 1) * size : page * size]
            last = -(-len(lists[url.path]) // size)
            place = f"http://{self.headers['Host']}{url.path}?per_page={size}&page="
            if page < last:
                links = f'<{place}{page + 1}>; rel="next", <{place}{last}>; rel="last"'
        body = json.dumps(answer).encode()
        self.send_response(404 if answer is None else 200)
        for name, value in (("Limit", 5000), ("Remaining", 4990), ("Reset", 1700000000)):
            self.send_header(f"X-RateLimit-{name}", str(value))
        if links:
            self.send_header("Link", links)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Disables request logging."""


def main(program: str, exporter: str) -> int:
    """Runs the comparison and prints the differences."""
    api = ThreadingHTTPServer(("127.0.0.1", 0), Api)
    Thread(target=api.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{api.server_port}"
    # Do not inherit the environment, which could contain a token or another repository list.
    settings = {"API_URL": url, "REPOS": "shop/gateway", "LISTEN_PORT": "{port}", "METRICS_PATH": "/metrics"}
    with ExitStack() as stack:
        ours = stack.enter_context(corten(program, "github", {"api_url": url, "repositories": ["shop/gateway"]}))
        theirs = stack.enter_context(original(exporter, listen="", environment=settings))
        found, there = compare(ours, theirs)
    api.shutdown()
    return tell(found, KNOWN, there)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
