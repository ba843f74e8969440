//! Tests of the component graph.

mod foreach;
mod git;
mod imports;
mod modules;
mod parts;
mod reload;
mod remote;
mod scale;
mod server;
mod values;
