//! StatsD lines. The Collector's receiver and Prometheus's exporter accept different dialects.

pub mod exporter;
pub mod receiver;
