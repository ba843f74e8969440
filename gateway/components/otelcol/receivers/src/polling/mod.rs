//! The `otelcol.receiver.*` components that poll another system, and their shared scrape loop.

mod catalog;
mod endpoint;
mod json;
mod kubernetes;
mod otlp;
mod ownership;
mod receiver;
mod scrape;
mod scraper;
pub mod table;
#[cfg(test)]
mod testing;
