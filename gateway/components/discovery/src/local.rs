//! The `local.*` components.

pub mod file;
pub mod file_match;
