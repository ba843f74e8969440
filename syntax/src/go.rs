//! Formats values like Go's `fmt` and `encoding/json` packages.

mod json_string;

pub use self::json_string::push_json_string;
pub use crate::stdlib::format::{Argument, sprint, sprintf};
