#!/usr/bin/env bash
# Sends one trace per second in which four services call each other, for the service graph.
# Usage: traces.sh HOST OTLP_HTTP_PORT
set -euo pipefail

# span SERVICE KIND ID PARENT_ID
span() {
  printf '{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"%s"}}]},' "$1"
  printf '"scopeSpans":[{"spans":[{"name":"POST /orders","kind":%d,"traceId":"%s","spanId":"%016x",' "$2" "$trace" "$3"
  if (($4)); then printf '"parentSpanId":"%016x",' "$4"; fi
  printf '"startTimeUnixNano":"%d","endTimeUnixNano":"%d"}]}]}' $((now - (20 - $3) * step)) $((now - $3 * step))
}

# call CLIENT SERVER ID PARENT_ID prints a client span and the server span under it.
call() {
  echo "$(span "$1" 3 "$3" "$4"),$(span "$2" 2 $(($3 + 1)) "$3")"
}

while sleep 1; do
  now=$(date +%s%N) step=$((1000000 + RANDOM * 300))
  trace=$(tr -d - </proc/sys/kernel/random/uuid)
  body="{\"resourceSpans\":[$(call frontend checkout 1 0),$(call checkout payment 3 2),$(call checkout stock 5 2)]}"
  # The image has no HTTP client.
  {
    printf '%s\r\n' "POST /v1/traces HTTP/1.1" "Host: $1" "Connection: close" "X-Scope-OrgID: demo" \
      "Content-Type: application/json" "Content-Length: ${#body}" "" >&3
    printf %s "$body" >&3
    timeout 10 grep -q '^HTTP/1.1 200' <&3
  } 3<>"/dev/tcp/$1/$2" || echo "failed to send a trace to $1:$2" >&2
done
