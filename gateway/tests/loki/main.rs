//! Sends logs through the `corten` binary to a mock Loki.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod alloy;
#[path = "../discovery/api.rs"]
#[allow(dead_code, reason = "the discovery tests use the rest")]
mod api;
mod docker;
mod filelog;
mod files;
mod gateway;
mod k8sattributes;
mod kafka;
mod kubernetes;
mod process;
mod pushed;
mod rules;
mod stand_in;
mod store;
mod syslog;
mod write;
