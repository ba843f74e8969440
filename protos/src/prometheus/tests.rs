//! Table and property tests for expositions and write requests.

mod arbitrary;
mod expositions;
mod from_otlp;
mod requests;
mod split;
mod to_otlp;
