//! Kubernetes API clients, shared watches and object caches.

mod addresses;
mod client;
mod connection;
mod error;
mod feed;
mod kubeconfig;
pub mod labels;
pub mod lifecycle;
pub mod pod;
pub mod pod_object;
pub mod references;
mod refusals;
mod relabeling;
mod selector;
mod server;
pub mod spec;
mod store;
pub mod watch;

pub use addresses::Service;
pub use client::{Access, NamespaceError, explain, own_namespace};
pub use connection::Connection;
pub use error::{AccessError, KubeconfigError};
pub use refusals::{Refusal, RejectionReporter};
pub use relabeling::Relabeling;
pub use selector::SelectorBlock;
pub use server::ServerArguments;
