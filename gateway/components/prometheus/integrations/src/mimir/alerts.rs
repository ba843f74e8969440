//! Components that configure Mimir's Alertmanager.

pub mod kubernetes;
