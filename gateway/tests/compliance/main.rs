//! What every component keeps to. None is named here, so a new one is tried from its first day, with the example
//! at the head of its file.

#![cfg(test)]

mod account;
mod built;
mod example;
mod generated;
mod node;
mod running;
mod sandbox;

/// What no message, page, metric or line of the log may show.
const SECRET: &str = "hunter2-canary";
