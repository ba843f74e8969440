//! Requirements for all components. The tests use the component tables and each module's example,
//! so new components are covered automatically.

mod account;
mod addresses;
mod built;
mod example;
mod generated;
mod node;
mod running;
mod sandbox;
mod targets;
mod tenant;

/// A secret that must not appear in any message, page, metric or log line.
const SECRET: &str = "hunter2-canary";
