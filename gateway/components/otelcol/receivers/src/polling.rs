//! The scrape loop and helpers of the receivers that poll another system.

pub(crate) mod aggregation;
pub(crate) mod catalog;
pub(crate) mod endpoint;
pub(crate) mod json;
pub(crate) mod kubernetes;
pub(crate) mod otlp;
pub(crate) mod ownership;
pub(crate) mod scrape;
pub(crate) mod scraper;
#[cfg(test)]
pub(crate) mod testing;
