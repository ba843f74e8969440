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

const RELEASE_0_3_0: &str = "c750e4edb";
const RELEASE_0_4_0: &str = "de319575e";
/// The commits whose recordings cover every kind of data that they store.
const RELEASES_SINCE_0_3_0: [&str; 2] = [RELEASE_0_3_0, RELEASE_0_4_0];

const EXPERIMENTAL: &str = "--stability.level=experimental";
