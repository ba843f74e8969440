//! Components that configure Mimir.

pub mod alerts;
pub mod rules;
