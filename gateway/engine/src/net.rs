//! Listeners, HTTP servers and gRPC framing, shared by receivers, exporters and the admin server.
//! TLS and the HTTP client come from [`transport`]. This module depends on batches, but not on
//! components.

pub mod accept;
pub mod activity;
pub mod admin_auth;
pub mod body;
pub mod client_errors;
pub mod connection_memory;
mod connection_metrics;
mod cork;
pub mod cors;
pub mod credential;
pub mod forwarding;
pub mod grpc;
pub mod grpc_client;
pub mod grpc_health;
pub mod grpc_reflection;
pub mod grpc_server;
mod http_health;
mod keepalive;
mod large_frames;
mod lifetime;
mod linger;
pub mod listener;
mod parts;
pub mod peers;
pub mod pings;
mod read_ahead;
mod reading;
pub(crate) mod request_urgency;
pub mod reservation;
pub mod response;
pub mod server;
mod service;
mod subtasks;
pub mod tenant;
pub mod tonic_adapter;

pub use admin_auth::AdminAuth;
pub use listener::{ListenAddress, Listener, ListenerRegistry};
pub use server::ServerConfig;
pub use transport::{
    client, dial, proxy,
    resolver::{DnsResolver, names_of, services},
    tls::{self, client_certificates, pinned, revocable_stream, verified_client},
    upload, url,
};

/// Returns a loopback address that refuses connections until a test listens on it. While the socket
/// is open, the kernel does not assign its port to another test.
#[cfg(test)]
pub(crate) fn reserve_address() -> (tokio::net::TcpSocket, std::net::SocketAddr) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}
