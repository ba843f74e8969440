# Pyroscope as a single process without replication, for demonstration only.

multitenancy_enabled: false

analytics:
  reporting_enabled: false
