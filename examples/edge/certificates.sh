#!/usr/bin/env bash
# Creates a test CA and certificates for one gateway and one edge node in ./tls. They are valid for 30 days.
# Usage: certificates.sh [GATEWAY_NAME], where the name is DNS:HOST or IP:ADDRESS.
set -euo pipefail

mkdir -m 700 tls
cd tls

# certificate FILE COMMON_NAME [OPTION...]
certificate() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 30 \
    -keyout "$1.key" -out "$1.crt" -subj "/CN=$2" "${@:3}"
}

signed=(-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE)
certificate ca "Corten test CA"
certificate gateway gateway "${signed[@]}" -addext extendedKeyUsage=serverAuth -addext "subjectAltName=${1:-DNS:localhost}"
certificate edge edge-1 "${signed[@]}" -addext extendedKeyUsage=clientAuth
