//! Components that synchronise rules to Mimir.

pub mod kubernetes;
