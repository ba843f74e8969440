//! Code shared by the components that scrape targets periodically.

pub mod output;
pub mod schedule;
pub mod status;
pub mod target;
