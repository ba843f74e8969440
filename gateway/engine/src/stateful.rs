//! The runtime of components that queue their input, and decide about it later.

mod backlog;

pub use backlog::InputBacklog;
