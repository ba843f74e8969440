"""The `github` exporter matches github-exporter on a mock of the GitHub API with paginated lists."""

import math

from e2e.exporters_compare.exporters import (
    assert_same,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.harness import Response, Tool

UPSTREAM = Tool.go("go/github-exporter", "github.com/githubexporter/github-exporter@v1.3.1")
pytestmark = upstream_suite(UPSTREAM)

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

RESOURCES = {
    "/rate_limit": {},
    "/repos/shop/gateway": REPOSITORY,
    "/repos/shop/gateway/releases": RELEASES,
    "/repos/shop/gateway/pulls": [{"url": str(number)} for number in range(45)],
}

KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_",
    # Upstream counts only the first page of pull requests, and counts the rest as issues.
    r"value of github_repo_(open_issues|pull_request_count)",
)


def respond(request):
    body = RESOURCES.get(request.path)
    headers = {"X-RateLimit-Limit": "5000", "X-RateLimit-Remaining": "4990", "X-RateLimit-Reset": "1700000000"}
    if isinstance(body, list):
        size, page = int(request.query.get("per_page", 30)), int(request.query.get("page", 1))
        last, body = math.ceil(len(body) / size), body[(page - 1) * size : page * size]
        link = f"http://{request.headers['Host']}{request.path}?per_page={size}&page="
        if page < last:
            headers["Link"] = f'<{link}{page + 1}>; rel="next", <{link}{last}>; rel="last"'
    return Response(404 if body is None else 200, body, headers)


def test_github_matches_upstream(testbed):
    url = testbed.backend(respond).url
    ours = start_builtin(testbed, "github", {"api_url": url, "repositories": ["shop/gateway"]})
    environment = {"API_URL": url, "REPOS": "shop/gateway", "LISTEN_PORT": "{port}", "METRICS_PATH": "/metrics"}
    assert_same(ours, start_upstream(testbed, UPSTREAM.path, listen="", environment=environment), KNOWN)
