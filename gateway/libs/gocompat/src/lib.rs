//! The syntax that configurations inherit from Go programs: time layouts and globs.

pub mod glob;
pub mod time;
