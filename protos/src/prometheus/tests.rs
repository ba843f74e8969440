//! Table and property tests for expositions and write requests.

mod arbitrary;
mod cuts;
mod expositions;
mod from_otlp;
mod requests;
mod to_otlp;
