//! The receiver values that components export.

pub mod loki;
pub mod prometheus;
