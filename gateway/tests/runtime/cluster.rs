//! Tests clusters of Corten processes on loopback.

pub(crate) mod aggregation;
mod aggregation_changes;
mod cost_report;
mod dead_letters;
mod default_routing;
mod handoff;
mod log_order;
mod logs;
mod lookup;
mod missing_data;
mod net;
pub(crate) mod nodes;
mod otlp;
mod push;
mod quorum;
mod routed_receivers;
mod routing;
mod scraping;
mod span_routing;
mod state;
mod status_pages;
mod targets;
mod tenants;
mod trace_logs;
mod traces;
