//! Tests of the configuration language, through the public API.

mod arguments;
mod evaluation;
mod golden;
mod parsing;
mod printing;
mod properties;
mod status;
