//! Shared code of the components that synchronise `PrometheusRule` resources to a ruler.

mod arguments;
mod client;
mod component;
mod desired;
mod groups;
mod queries;

pub use arguments::{Arguments, check};
pub use client::RulerClient;
pub use component::{RulerBackend, RulerSyncer};
pub use desired::NamespaceScheme;
pub use groups::json;
pub use queries::QueryLanguage;
