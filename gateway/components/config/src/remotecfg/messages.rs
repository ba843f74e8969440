//! The subset of the public alloy-remote-config API messages (`collector.v1`) that Corten uses.

use std::collections::BTreeMap;

/// Starts the reason of a revision that was loaded without a trial at the operator's request.
pub const TRIAL_SKIPPED: &str = "trial skipped";

/// Requests a collector's configuration and reports the status of the previous one.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetConfigRequest {
    /// The collector ID.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The hash of the last received configuration.
    #[prost(string, tag = "3")]
    pub hash: String,
    /// Attributes that the server uses to select a configuration.
    #[prost(btree_map = "string, string", tag = "4")]
    pub local_attributes: BTreeMap<String, String>,
    /// The status of the last configuration; omitted if unchanged.
    #[prost(message, optional, tag = "5")]
    pub remote_config_status: Option<RemoteConfigStatus>,
    /// The running configuration; omitted if unchanged.
    #[prost(message, optional, tag = "6")]
    pub effective_config: Option<EffectiveConfig>,
    /// Corten's extension, which other servers ignore. Its tag is far from those of the API.
    #[prost(message, optional, tag = "1000")]
    pub report: Option<EdgeReport>,
}

/// The state of a Corten edge. Every poll has all of it, so any gateway node can use it.
#[derive(Clone, PartialEq, prost::Message, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct EdgeReport {
    /// The hash of the last received revision.
    #[prost(string, tag = "1")]
    pub offered: String,
    /// The verdict on that revision.
    #[prost(enumeration = "RevisionVerdict", tag = "2")]
    pub verdict: i32,
    /// The reason for the verdict.
    #[prost(string, tag = "3")]
    pub reason: String,
    /// The hash of the running revision.
    #[prost(string, tag = "4")]
    pub running: String,
    /// The number of items in the edge's queues.
    #[prost(uint64, tag = "5")]
    pub queued_items: u64,
    /// The poll interval.
    #[prost(uint64, tag = "6")]
    pub poll_seconds: u64,
    /// The edge's worst current problem, if it has one.
    #[prost(string, tag = "7")]
    pub problem: String,
    /// Whether that problem delays or loses data, unlike a warning or an operator's pause.
    #[prost(bool, tag = "8")]
    pub is_unhealthy: bool,
    /// The commit that the edge was built from, or empty if that is unknown.
    #[prost(string, tag = "9")]
    pub commit: String,
}

/// An edge's verdict on a revision.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "snake_case")]
#[repr(i32)]
pub enum RevisionVerdict {
    /// The revision is being loaded or verified.
    Pending = 0,
    /// It runs without a trial.
    Loaded = 1,
    /// It has passed its trial.
    Verified = 2,
    /// Its trial coincided with an outage, and will be repeated.
    Inconclusive = 3,
    /// It did not load, or failed its trial.
    Failed = 4,
    /// An Alloy edge has received it, and the server has no status from that edge.
    Unreported = 5,
}

impl RevisionVerdict {
    /// The verdict as users see it.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Loaded => "loaded, delivery unverified",
            Self::Verified => "verified",
            Self::Inconclusive => "inconclusive",
            Self::Failed => "failed",
            Self::Unreported => "received, status unknown",
        }
    }
}

/// The outcome of loading a configuration.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RemoteConfigStatus {
    /// The status code.
    #[prost(enumeration = "ConfigStatus", tag = "1")]
    pub status: i32,
    /// The error message, if loading failed.
    #[prost(string, tag = "2")]
    pub error_message: String,
}

/// The status code of a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum ConfigStatus {
    /// No configuration has been received yet.
    Unset = 0,
    /// The configuration is running.
    Applied = 1,
    /// The configuration is being loaded.
    Applying = 2,
    /// The configuration could not be fetched or loaded.
    Failed = 3,
}

/// The running configuration.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EffectiveConfig {
    /// The configuration files.
    #[prost(message, optional, tag = "1")]
    pub config_map: Option<AgentConfigMap>,
}

/// Files by name.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AgentConfigMap {
    /// The files by name. A single file has an empty name.
    #[prost(btree_map = "string, message", tag = "1")]
    pub config_map: BTreeMap<String, AgentConfigFile>,
}

/// A configuration file.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AgentConfigFile {
    /// The file content.
    #[prost(bytes = "vec", tag = "1")]
    pub body: Vec<u8>,
    /// The MIME type of the content.
    #[prost(string, tag = "2")]
    pub content_type: String,
}

/// The configuration of a collector.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetConfigResponse {
    /// The full configuration text.
    #[prost(string, tag = "1")]
    pub content: String,
    /// The hash to send with the next request.
    #[prost(string, tag = "2")]
    pub hash: String,
    /// Whether the configuration is unchanged, in which case `content` is omitted.
    #[prost(bool, tag = "3")]
    pub not_modified: bool,
}

/// Registers a collector.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RegisterCollectorRequest {
    /// The collector ID.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The collector's human-readable name.
    #[prost(string, tag = "3")]
    pub name: String,
    /// Attributes that the server uses to select a configuration.
    #[prost(btree_map = "string, string", tag = "4")]
    pub local_attributes: BTreeMap<String, String>,
}

/// Unregisters a collector.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UnregisterCollectorRequest {
    /// The collector ID.
    #[prost(string, tag = "1")]
    pub id: String,
}

/// An empty response.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EmptyResponse {}

/// Wraps configuration text in an [`EffectiveConfig`].
pub fn effective_config(text: &str) -> EffectiveConfig {
    let file = AgentConfigFile {
        body: text.as_bytes().to_vec(),
        content_type: "text/plain".to_owned(),
    };
    EffectiveConfig {
        config_map: Some(AgentConfigMap {
            config_map: BTreeMap::from([(String::new(), file)]),
        }),
    }
}
