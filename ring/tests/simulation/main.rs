//! Runs clusters on a simulated network without IP fragmentation, with a paused clock.
//!
//! A seed fixes the faults but not the outcome, because chitchat picks its peers at random.

#![cfg(test)]

mod faults;
mod network;
mod nodes;
mod restarts;
mod scale;

/// Reads a test size from the environment. The defaults suit an unoptimised build.
fn size_from_env<T: std::str::FromStr<Err: std::fmt::Debug>>(variable: &str, default: T) -> T {
    std::env::var(variable).map_or(default, |text| text.parse().unwrap())
}
