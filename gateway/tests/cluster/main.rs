//! Tests clusters of Corten processes on loopback.

#![expect(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

#[path = "../discovery/api.rs"]
#[allow(dead_code, reason = "other tests use the rest")]
mod api;
mod logs;
mod lookup;
mod net;
mod nodes;
mod otlp;
mod push;
mod scraping;
#[path = "../loki/stand_in.rs"]
#[allow(dead_code, reason = "other tests use the rest")]
mod stand_in;
#[path = "../loki/store.rs"]
#[allow(dead_code, reason = "other tests use the rest")]
mod store;
mod targets;
mod traces;
