//! `prometheus.receive_http` and `prometheus.remote_write`, between a client and mock endpoints
//! that check every series.

mod endpoint;
mod gateway;
mod ha_pairs;
mod kills;
mod receive;
mod refusals;
mod renames;
mod stories;
mod wishes;
