//! Sends logs through the `corten` binary to a mock Loki.

mod alloy;
mod beats;
mod budget;
mod docker;
mod file_changes;
mod filelog;
mod files;
mod firehose;
mod invalid_items;
mod k8sattributes;
#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "kafka")]
mod kafka_log;
mod kubernetes;
mod limits;
mod process;
mod process_reload;
mod pushed;
mod removed_targets;
mod repeated_lines;
mod restore;
mod rules;
mod syslog;
mod write;
