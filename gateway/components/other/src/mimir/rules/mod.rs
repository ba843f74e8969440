//! Components that write rules.

pub mod kubernetes;
