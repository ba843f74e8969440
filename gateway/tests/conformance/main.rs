//! Checks of all components, the configuration commands, the manual and released interfaces.

#![cfg(test)]

mod compliance;
mod configuration;
mod consistency;
