//! Argument blocks shared by several component families.

pub mod http_client;
pub mod http_server;
pub mod link;
pub mod polled_url;
pub mod push_endpoint;
pub mod rule;
pub mod server_tls;
pub mod user;
