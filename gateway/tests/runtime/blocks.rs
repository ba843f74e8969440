//! Tests of the configuration blocks, through the admin server and pipelines.

mod actions;
mod admin_access;
mod backoff;
mod build_info;
mod certificates;
mod endpoint;
mod exporter_credentials;
mod fleet;
mod gateway;
mod http;
mod listeners;
mod live;
mod live_filter;
mod log_budget;
mod metrics;
pub(crate) mod missing_data;
mod remote;
mod self_telemetry;
mod server_certificates;
mod source_maps;
mod status;
mod tenancy;
mod trial;
