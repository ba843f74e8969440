//! Sockets, TLS, HTTP and gRPC framing: what receivers, exporters and the admin server have in
//! common. Knows batches, and nothing of components.

pub mod accept;
pub mod activity;
pub mod answer;
pub mod body;
pub mod client;
pub mod client_certificates;
mod cookies;
mod cork;
pub mod cors;
pub mod credential;
pub mod dial;
mod failures;
pub mod gate;
pub mod grpc;
pub mod grpc_client;
pub mod grpc_server;
mod keepalive;
mod large_frames;
mod linger;
pub mod listener;
mod parts;
pub mod peers;
mod pem;
pub mod pings;
pub mod pinned;
mod pool;
pub mod proxy;
mod read_ahead;
mod reading;
mod resolver;
pub mod server;
mod service;
pub mod share;
mod signatures;
mod subtasks;
pub mod tenant;
pub mod tls;
mod trust;
pub mod url;
mod watch;
mod x509;

pub use gate::Gate;
pub use listener::{Address, Listener, Listeners};
pub use resolver::{Names, names_of, resolver, services};
pub use server::Server;
