//! Opens the storage and the Kafka messages that a process of an earlier release has left.
//!
//! `gateway/tests/e2e/upgrade/test_record.py` makes the archives, and describes their contents. An
//! item is named `TENANT/PROTOCOL-CONDITION/NUMBER`.

mod backend;
mod delivery;
mod kafka;
mod mock_api;
mod node;
mod positions;
mod queues;
mod recording;
mod state;

/// The commit of 0.3.0, whose recordings cover the most kinds of stored data.
const RELEASE_0_3_0: &str = "c750e4edb";

const EXPERIMENTAL: &str = "--stability.level=experimental";
