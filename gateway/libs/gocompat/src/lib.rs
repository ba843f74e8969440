//! The syntax that configurations inherit from Go programs: time layouts, globs, regular
//! expressions, templates, logfmt and JSON.

pub mod glob;
pub mod go_json;
pub mod go_text;
pub mod logfmt;
pub mod quoted;
pub mod regexp;
pub mod template;
pub mod time;
