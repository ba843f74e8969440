//! Authenticators for receivers.

pub mod oidc;
