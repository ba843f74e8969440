//! Tests of queues, dead letters and the WAL in the `corten` binary.

mod accounts;
mod acknowledgement;
mod adoption;
mod dead_letters;
mod forwarding;
mod modules;
mod plateau;
mod positions;
mod queues;
mod releases;
mod revisions;
mod sizing;
mod span_counts;
mod stores;
mod wal;
