//! The `discovery.*` and `local.*` components.

pub mod aws;
pub mod azure;
pub mod consul;
pub mod consulagent;
mod credentials;
pub mod digitalocean;
pub mod dns;
pub mod docker;
pub mod dockerswarm;
pub mod ec2;
pub mod eureka;
pub mod file;
mod finder;
pub mod gce;
pub mod hetzner;
pub mod http;
pub mod ionos;
mod json;
mod json_api;
pub mod kubelet;
pub mod kubernetes;
pub mod kuma;
pub mod lightsail;
pub mod linode;
pub mod local;
pub mod marathon;
pub mod nerve;
pub mod nomad;
pub mod oci;
pub mod openstack;
pub mod outscale;
pub mod ovhcloud;
pub mod process;
pub mod puppetdb;
pub mod relabel;
mod require;
pub mod scaleway;
pub mod serverset;
mod source;
pub mod stackit;
pub mod table;
pub mod triton;
pub mod uyuni;
pub mod vultr;
mod xml;
pub mod zookeeper;

pub use finder::TargetSink;
pub use source::TargetSource;

use engine::discovery::Target;

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// The discovered targets. If a refresh fails, the previous targets remain.
    #[attr]
    targets: Vec<Target>,
}
