//! The subset of the public alloy-remote-config API messages (`collector.v1`) that Corten uses.

use std::collections::BTreeMap;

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
