//! Checks that the documentation and the module structure match the code.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod arguments;
mod compatibility;
mod docs;
mod durability;
mod layering;
mod reference;
