"""The `mssql` exporter matches sql_exporter on a mock SQL Server."""

from socketserver import ThreadingTCPServer

from e2e.exporters_compare.exporters import (
    SINGLE_DASH_LISTEN,
    assert_same,
    serve,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.exporters_compare.mssql_mock import Client
from e2e.harness import Tool
from e2e.harness.tools import UNOPTIMISED_GO

# Omitting the drivers of other databases shortens the build.
BUILD = f"""
module=github.com/burningalchemist/sql_exporter@v0.0.0-20260928100718-e19ac2aef3d7
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
go mod download "$module"
cp --recursive --no-preserve=mode --no-target-directory "$(go list -m -f '{{{{.Dir}}}}' "$module")" "$source"
sed -i '/_ "/{{/go-mssqldb/!d}}' "$source/drivers.go"
CGO_ENABLED=0 go build -C "$source" -mod=readonly '{UNOPTIMISED_GO}' -o "$path" ./cmd/sql_exporter
"""
UPSTREAM = Tool("go/sql_exporter", BUILD, ["go"])
pytestmark = upstream_suite(UPSTREAM)

QUERIES = """
collector_name: compared
metrics:
  - {metric_name: numbers, type: gauge, help: N, value_label: of, values: [whole, long, part, money, real, bit], query: numbers}
  - {metric_name: texts, type: counter, help: T, key_labels: [wide, plain, none], values: [n], query_ref: texts}
  - {metric_name: fixed, type: gauge, help: F, static_labels: {of: b, a: c}, key_labels: [wide], static_value: 5, query_ref: texts}
  - {metric_name: many, type: gauge, help: M, key_labels: [name], values: [n], query: many}
  - {metric_name: wrong, type: gauge, help: W, values: [n], query: wrong}
queries:
  - {query_name: texts, query: texts}
"""

EXPORTER = """
global: {{scrape_timeout_offset: 500ms, min_interval: 0s, max_connections: 3, max_idle_connections: 3}}
target: {{data_source_name: '{url}', collectors: [compared]}}
collector_files: [collector.yml]
"""

KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|sql_exporter_|scrape_errors_total",
)


def test_mssql_matches_upstream(testbed):
    port = serve(testbed, ThreadingTCPServer(("127.0.0.1", 0), Client))
    url, config = f"sqlserver://me:secret@127.0.0.1:{port}?encrypt=disable", testbed.directory / "exporter.yml"
    config.write_text(EXPORTER.format(url=url))
    config.with_name("collector.yml").write_text(QUERIES)
    ours = start_builtin(testbed, "mssql", {"connection_string": url, "query_config": QUERIES})
    theirs = start_upstream(testbed, UPSTREAM.path, f"-config.file={config}", listen=SINGLE_DASH_LISTEN)
    assert_same(ours, theirs, KNOWN)
