#!/usr/bin/env bash
# Checks the running Compose stack: the gateways are ready, and Grafana finds metrics, logs, traces and profiles.
# It needs curl and jq, and fails after five minutes.
set -euo pipefail

wait_for() {
  until "$@" >/dev/null; do
    if ((SECONDS > 300)); then
      echo "timed out waiting for: $*" >&2
      exit 1
    fi
    sleep 5
  done
}

fetch() {
  curl --fail --silent --show-error --max-time 10 "$@"
}

# query DATA_SOURCE/PATH PARAMETER CONDITION
query() {
  fetch --get --data-urlencode "$2" "http://127.0.0.1:3000/api/datasources/proxy/uid/$1" | jq --exit-status "$3"
}

for port in 12345 12346 12347; do
  wait_for fetch "http://127.0.0.1:$port/-/ready"
done
wait_for query mimir/api/v1/query 'query=corten_build_info' '.data.result | length >= 3'
wait_for query loki/loki/api/v1/query_range 'query={service_name=~".+"}' '.data.result | length > 0'
wait_for query tempo/api/search 'q={}' '.traces | length > 0'
# This scrape fails if Pyroscope profiles itself.
wait_for query 'pyroscope/pyroscope/render?from=now-1h&until=now' \
  'query=process_cpu:cpu:nanoseconds:cpu:nanoseconds{service_name="pyroscope"}' '.flamebearer.numTicks > 0'
echo "the stack delivers metrics, logs, traces and profiles"
