//! The `loki.source.*` components.

pub mod api;
pub mod awsfirehose;
#[cfg(feature = "kafka")]
pub mod azure_event_hubs;
pub mod cloudflare;
pub mod docker;
pub mod file;
pub mod gcplog;
pub mod gelf;
pub mod heroku;
mod inheritance;
pub mod journal;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod kubernetes;
pub mod kubernetes_events;
mod labeler;
mod pending;
pub mod podlogs;
mod pods;
mod positions_file;
mod readers;
mod removal;
mod resume;
pub mod syslog;

use support::{positions, source_output};
