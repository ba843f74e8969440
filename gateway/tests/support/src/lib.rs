//! The harness of the integration tests: it runs the `corten` binary, waits for conditions and
//! provides mock servers.
//!
//! It is a crate rather than a module so that it is compiled once for all test binaries.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod command;
mod gateway;
pub mod git;
pub mod kubernetes;
pub mod loki;
mod net;
pub mod pyroscope;
mod receiver;
pub mod store;
mod text;
mod wait;

pub use command::{capture, corten, program};
pub use gateway::Gateway;
pub use net::{free_address, free_port, http_request};
pub use receiver::ReceiverGateway;
pub use text::incompressible_text;
pub use wait::{TIME_SCALE, TIMEOUT, eventually, until, wait_until};
