//! Sends amplifying input to the `corten` binary, and checks that its memory stays below twice
//! `--memory.budget`. Run with `--nocapture` to see each peak.
//!
//! `make test` runs a few tests of each kind. `make memory` runs all in the long form, with the
//! default budget and allocator settings.

#![cfg(test)]

mod diagnostics;
mod harness;
mod inputs;
mod logs;
mod pipelines;
mod processors;
mod pulling;
mod receivers;
mod requests;
mod state;
mod transport;
