//! Code shared by the components that scrape targets periodically.

pub mod admission;
mod catch_up;
pub mod memory;
pub mod output;
pub mod planner;
mod remote_instances;
pub mod schedule;
pub mod status;
pub mod target;
