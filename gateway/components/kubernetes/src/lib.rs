//! Kubernetes API clients, shared watches and object caches.

mod addresses;
mod client;
mod config_client;
mod connection;
mod error;
mod event_stream;
mod feed;
mod kubeconfig;
pub mod labels;
pub mod lifecycle;
pub mod pod;
pub mod pod_object;
pub mod references;
mod rejections;
mod relabeling;
pub mod requests;
pub mod ruler;
mod selector;
mod server;
pub mod spec;
mod store;
pub mod termination;
mod throttling;
pub mod watch;

pub use addresses::ClusterService;
pub use client::{ApiServerConfig, NamespaceError, explain, own_namespace};
pub use config_client::client_from_config;
pub use connection::ApiServerConnection;
pub use error::{AccessError, KubeconfigError};
pub use rejections::{RejectedResource, RejectionReporter};
pub use relabeling::RelabelConfig;
pub use selector::SelectorBlock;
pub use server::ServerArguments;
