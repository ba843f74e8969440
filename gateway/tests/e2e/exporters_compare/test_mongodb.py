"""The `mongodb` exporter matches mongodb_exporter on mocks of a primary, a standalone server, an arbiter and a router.

The suite mongodb-server compares them on the real server at MONGODB_URL.
"""

import os

import pytest

from e2e.exporters_compare.exporters import (
    assert_same,
    serve,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.exporters_compare.mongodb_mock import Server
from e2e.harness import Tool

UPSTREAM = Tool.go("go/mongodb_exporter", "github.com/percona/mongodb_exporter@v0.47.2")
ROLES = [pytest.param(role, marks=upstream_suite(UPSTREAM)) for role in ("primary", "standalone", "arbiter", "router")]

KNOWN = (
    # The upstream exporter's own process, and collector durations.
    r": (go|process|promhttp)_|mongodb_exporter_build_info|value of collector_scrape_time_ms",
    # Upstream reports one of these locks under another's name.
    r"mongodb_ss_locks_acquireCount\{'lock_mode': 'w', 'resource': '(ParallelBatch|ReplicationState)",
    # A member gets no heartbeat from itself, which upstream reports as a time in 1970.
    r"missing: mongodb_mongod_replset_member_last_heartbeat\w*\{.*'self': '1'",
    # Collectors that fail upstream on an arbiter.
    r"(missing|only here): collector_scrape_time_ms",
)


def assert_same_on_server(testbed, url):
    enabled = ("direct_connect", "discovering_mode", "enable_profile", "enable_db_stats_free_storage")
    ours = start_builtin(testbed, "mongodb", {"mongodb_uri": url, **dict.fromkeys(enabled, True)})
    flags = (f"--mongodb.uri={url}", "--mongodb.direct-connect", "--collect-all", "--compatible-mode")
    assert_same(ours, start_upstream(testbed, UPSTREAM.path, *flags), KNOWN)


@pytest.mark.parametrize("role", ROLES)
def test_mongodb_matches_upstream(testbed, role):
    assert_same_on_server(testbed, f"mongodb://127.0.0.1:{serve(testbed, Server(role))}/")


@pytest.mark.suite("mongodb-server")
@pytest.mark.manual("needs a MongoDB server")
@pytest.mark.needs(UPSTREAM)
def test_mongodb_matches_upstream_on_a_real_server(testbed):
    assert os.environ.get("MONGODB_URL"), "set MONGODB_URL to the URL of a MongoDB server"
    assert_same_on_server(testbed, os.environ["MONGODB_URL"])
