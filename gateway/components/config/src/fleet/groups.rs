//! Selects the configuration of an edge.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::tenancy::NamePatterns;
use prost::Message;
use sha2::{Digest, Sha256};
use support::ArgumentError;
use syntax::{Secret, Severity, SourceFile};

use crate::remotecfg::{Revision, messages::GetConfigResponse};

/// Replaces empty content, which a client would treat as no change.
const NO_COMPONENTS: &str = "// This configuration is empty.\n";

/// A set of edges and its configuration.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct GroupBlock {
    /// The name of the group.
    #[label]
    pub(super) name: String,
    /// The configuration. It is checked for syntax, and evaluated only on the edges.
    #[attr]
    content: Secret,
    /// The attributes that an edge must report. An edge can report any attributes, so use
    /// `tenants` to restrict access.
    #[attr(name = "match", default)]
    attributes: BTreeMap<String, String>,
    /// The logins that may receive this configuration. A trailing `*` matches any suffix. If this
    /// is not set, every login may.
    #[attr]
    tenants: Option<Vec<String>>,
    /// Serves another configuration to some of the group's edges.
    #[block]
    canary: Option<CanaryBlock>,
}

/// Serves another configuration to some of a group's edges.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
struct CanaryBlock {
    /// The configuration of the canaries. If it is empty, the group has no canaries.
    #[attr]
    content: Secret,
    /// The share of edges that are canaries, from 0 to 100. They are chosen by a hash of their ID,
    /// so a higher value only adds edges.
    #[attr(default = 5.0)]
    percent: f64,
}

impl GroupBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        check_syntax(self.content.expose()).map_err(|error| ArgumentError::new("content", error))
    }
}

impl CanaryBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if !(0.0..=100.0).contains(&self.percent) {
            return Err(ArgumentError::new("percent", "must be from 0 to 100"));
        }
        Ok(())
    }

    /// A canary is expected to be wrong at times, which must not prevent a gateway from starting.
    fn warnings(&self) -> Vec<(&'static str, String)> {
        let error = check_syntax(self.content.expose()).err();
        Vec::from_iter(error.map(|error| ("content", format!("is not served, because it {error}"))))
    }
}

/// Parses a configuration.
///
/// # Errors
/// The position of the first error. The parser's message is omitted, because it can quote a secret.
pub fn check_syntax(text: &str) -> Result<(), String> {
    let source = SourceFile::new("content", text);
    let (_, diagnostics) = syntax::parse(&source);
    let errors = diagnostics
        .iter()
        .filter(|found| found.severity == Severity::Error);
    let Some(offset) = errors.map(|error| error.span.start).min() else {
        return Ok(());
    };
    let syntax::Position { line, column } = source.position(offset);
    Err(format!(
        "has a syntax error at line {line}, column {column}; run `corten validate` on the file"
    ))
}

/// A configuration that is ready to be sent.
pub(super) struct ServedConfig {
    pub(super) hash: String,
    /// Encoded once, so that all edges share one copy.
    pub(super) response: Bytes,
}

impl ServedConfig {
    fn new(content: &str) -> Self {
        let content = if content.is_empty() {
            NO_COMPONENTS
        } else {
            content
        };
        let hash = Revision::new(content).hash;
        let response = GetConfigResponse {
            content: content.to_owned(),
            hash: hash.clone(),
            not_modified: false,
        };
        Self {
            hash,
            response: response.encode_to_vec().into(),
        }
    }
}

/// A group that is ready to be served.
pub(super) struct FleetGroup {
    pub(super) name: String,
    attributes: BTreeMap<String, String>,
    tenants: Option<NamePatterns>,
    stable: ServedConfig,
    /// The canaries' configuration and their percentage.
    canary: Option<(ServedConfig, f64)>,
    /// Why the canaries' configuration is not served.
    pub(super) canary_error: Option<String>,
}

impl FleetGroup {
    pub(super) fn new(block: &GroupBlock) -> Self {
        let name = block.name.clone();
        let canary = block
            .canary
            .as_ref()
            .filter(|canary| !canary.content.expose().trim().is_empty());
        let error = canary.and_then(|canary| check_syntax(canary.content.expose()).err());
        Self {
            attributes: block.attributes.clone(),
            tenants: block.tenants.clone().map(NamePatterns),
            stable: ServedConfig::new(block.content.expose()),
            canary: canary
                .filter(|_| error.is_none())
                .map(|canary| (ServedConfig::new(canary.content.expose()), canary.percent)),
            canary_error: error.map(|error| {
                format!("the canary of group {name:?} is not served, because it {error}")
            }),
            name,
        }
    }

    /// `login` holds the tenants that the edge's credentials name.
    pub(super) fn matches(&self, login: &[String], attributes: &BTreeMap<String, String>) -> bool {
        let is_allowed = |allowed: &NamePatterns| login.iter().any(|name| allowed.matches(name));
        self.tenants.as_ref().is_none_or(is_allowed)
            && self
                .attributes
                .iter()
                .all(|(name, value)| attributes.get(name) == Some(value))
    }

    /// The configuration of an edge, and whether the edge is a canary.
    pub(super) fn config_of(&self, id: &str) -> (&ServedConfig, bool) {
        match &self.canary {
            Some((config, percent)) if percentile(id) < *percent => (config, true),
            _ => (&self.stable, false),
        }
    }
}

/// An edge's position from 0 to below 100. All nodes and versions must agree on it.
fn percentile(id: &str) -> f64 {
    let hash = Sha256::digest(id);
    f64::from(u16::from_be_bytes([hash[0], hash[1]])) * 100.0 / 65536.0
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    fn group(canary: &str, percent: u32) -> FleetGroup {
        FleetGroup::new(&GroupBlock {
            name: "stores".into(),
            content: "".into(),
            attributes: BTreeMap::new(),
            tenants: None,
            canary: Some(decode(&format!("content = {canary:?}\npercent = {percent}")).unwrap()),
        })
    }

    #[test]
    fn raising_the_percentage_only_adds_canaries() {
        let [none, few, more, all] = [0, 5, 20, 100].map(|percent| {
            let group = group("a { }", percent);
            Vec::from_iter((0..2000).filter(|n| group.config_of(&format!("store-{n}")).1))
        });
        assert_eq!((none.len(), all.len()), (0, 2000));
        assert!((70..130).contains(&few.len()), "{}", few.len());
        assert!(few.iter().all(|edge| more.contains(edge)));
        // SHA-256 of "abc" starts with ba78.
        assert_eq!(percentile("abc"), f64::from(0xba78) * 100.0 / 65536.0);
    }

    #[test]
    fn empty_or_invalid_canary_is_not_served() {
        for content in ["\n", "password hunter2 {"] {
            let group = group(content, 100);
            let response = group.config_of("a").0.response.clone();
            assert_eq!(
                GetConfigResponse::decode(response).unwrap().content,
                NO_COMPONENTS
            );
        }
        let error = group("password hunter2 {", 100).canary_error.unwrap();
        assert!(
            error.contains("line 1") && !error.contains("hunter2"),
            "{error}"
        );
    }
}
