//! Checks that the documentation and the module structure match the code.

mod arguments;
mod compatibility;
mod docs;
mod layering;
mod reference;
mod versions;
