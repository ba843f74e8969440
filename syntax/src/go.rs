//! Formats values like Go's `fmt` package.

pub use crate::stdlib::format::{Argument, sprint, sprintf};
