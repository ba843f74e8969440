//! The `loki.rules.*` components.

pub mod kubernetes;
