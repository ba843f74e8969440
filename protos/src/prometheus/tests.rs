//! Table and property tests for expositions and write requests.

mod arbitrary;
mod expositions;
mod from_otlp;
mod index;
mod requests;
mod split;
mod to_otlp;
