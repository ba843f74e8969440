# Pyroscope as a single process without replication, for demonstration only.

multitenancy_enabled: false

# Go allows one CPU profile at a time, so self-profiling would make the gateways' scrapes fail.
self_profiling:
  disable_push: true

analytics:
  reporting_enabled: false
