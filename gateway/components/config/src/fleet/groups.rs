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

/// The share of canaries in a group that names none.
const CANARY_PERCENT: f64 = 5.0;

/// A set of edges and its configuration.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct GroupBlock {
    /// The name of the group.
    #[label]
    pub(super) name: String,
    /// The configuration. It is checked for syntax, and evaluated only on the edges. If it becomes
    /// empty while Corten runs, the last valid one is served. To stop all components, write only a
    /// comment.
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
    /// The IDs of edges that are always canaries. A trailing `*` matches any suffix.
    #[attr]
    ids: Option<Vec<String>>,
    /// The share of edges that are canaries, from 0 to 100. They are chosen by a hash of their ID,
    /// so a higher value only adds edges. Defaults to 5, or to 0 if `ids` is set.
    #[attr]
    percent: Option<f64>,
}

impl CanaryBlock {
    fn percent(&self) -> f64 {
        self.percent.unwrap_or(if self.ids.is_some() {
            0.0
        } else {
            CANARY_PERCENT
        })
    }

    fn check(&self) -> Result<(), ArgumentError> {
        if !(0.0..=100.0).contains(&self.percent()) {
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
    let (_, diagnostics) = syntax::parse_module(&source);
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

/// The revision that edges receive for a group's content.
pub fn served_revision(content: &str) -> Revision {
    Revision::new(if content.is_empty() {
        NO_COMPONENTS
    } else {
        content
    })
}

/// A configuration that is ready to be sent.
#[derive(Clone)]
pub(super) struct ServedConfig {
    pub(super) hash: String,
    /// Encoded once, so that all edges share one copy.
    pub(super) response: Bytes,
}

impl ServedConfig {
    fn new(content: &str) -> Self {
        let Revision { hash, text } = served_revision(content);
        let response = GetConfigResponse {
            content: text.to_string(),
            hash: hash.clone(),
            not_modified: false,
        };
        Self {
            hash,
            response: response.encode_to_vec().into(),
        }
    }
}

/// The canaries of a group, and their configuration.
struct ServedCanary {
    config: ServedConfig,
    ids: NamePatterns,
    percent: f64,
}

/// A group that is ready to be served.
pub(super) struct FleetGroup {
    pub(super) name: String,
    attributes: BTreeMap<String, String>,
    tenants: Option<NamePatterns>,
    /// The group's configuration, or why it is not served.
    stable: Result<ServedConfig, String>,
    /// The most recent configuration that was served.
    last_valid: Option<ServedConfig>,
    /// Whether the content has been empty since startup, which makes it a valid configuration.
    is_empty_since_startup: bool,
    /// Set if the content became empty later.
    empty_error: Option<String>,
    canary: Option<ServedCanary>,
    /// Why the canaries' configuration is not served.
    pub(super) canary_error: Option<String>,
}

impl FleetGroup {
    /// `running` holds the groups that are being served, which are none at startup.
    pub(super) fn new(block: &GroupBlock, running: &[Self]) -> Self {
        let name = block.name.clone();
        let content = block.content.expose();
        let previous = running.iter().find(|group| group.name == name);
        let last_valid = previous.and_then(|group| group.last_valid.clone());

        // An unfinished write leaves an empty file.
        let is_empty = content.trim().is_empty();
        let is_empty_since_startup =
            is_empty && previous.map_or(running.is_empty(), |group| group.is_empty_since_startup);
        let empty_error = (is_empty && !is_empty_since_startup).then(|| {
            format!(
                "the content of group {name:?} is empty, so it is ignored; to stop all components \
                 of its edges, write only a comment in it"
            )
        });
        let stable = match &empty_error {
            Some(error) => last_valid.clone().ok_or_else(|| error.clone()),
            None => check_syntax(content)
                .map(|()| ServedConfig::new(content))
                .map_err(|error| format!("the content of group {name:?} {error}")),
        };

        let canary = block
            .canary
            .as_ref()
            .filter(|canary| !canary.content.expose().trim().is_empty());
        let error = canary.and_then(|canary| check_syntax(canary.content.expose()).err());
        Self {
            attributes: block.attributes.clone(),
            tenants: block.tenants.clone().map(NamePatterns),
            last_valid: stable.as_ref().ok().cloned().or(last_valid),
            stable,
            is_empty_since_startup,
            empty_error,
            canary: canary
                .filter(|_| error.is_none())
                .map(|canary| ServedCanary {
                    config: ServedConfig::new(canary.content.expose()),
                    ids: NamePatterns(canary.ids.clone().unwrap_or_default()),
                    percent: canary.percent(),
                }),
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

    pub(super) fn content_error(&self) -> Option<&str> {
        let error = self.stable.as_ref().err().or(self.empty_error.as_ref());
        error.map(String::as_str)
    }

    /// The configuration of an edge and whether the edge is a canary, or why it gets none.
    pub(super) fn config_of(&self, id: &str) -> Result<(&ServedConfig, bool), &str> {
        match (&self.canary, &self.stable) {
            (Some(canary), _) if canary.ids.matches(id) || percentile(id) < canary.percent => {
                Ok((&canary.config, true))
            }
            (_, Ok(stable)) => Ok((stable, false)),
            (_, Err(error)) => Err(error),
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
        group_with(&format!("content = {canary:?}\npercent = {percent}"))
    }

    fn group_with(canary: &str) -> FleetGroup {
        let block = GroupBlock {
            canary: Some(decode(canary).unwrap()),
            ..block("stores", "")
        };
        FleetGroup::new(&block, &[])
    }

    fn block(name: &str, content: &str) -> GroupBlock {
        GroupBlock {
            name: name.into(),
            content: content.into(),
            attributes: BTreeMap::new(),
            tenants: None,
            canary: None,
        }
    }

    fn served_content(group: &FleetGroup) -> Option<String> {
        let response = group.config_of("a").ok()?.0.response.clone();
        Some(GetConfigResponse::decode(response).unwrap().content)
    }

    #[test]
    fn content_that_becomes_empty_is_reported_and_not_served() {
        let mut running = Vec::new();
        for (name, content, served, has_error) in [
            ("stores", "", Some(NO_COMPONENTS), false),
            ("stores", "", Some(NO_COMPONENTS), false),
            ("stores", "a { }", Some("a { }"), false),
            ("stores", "", Some("a { }"), true),
            ("stores", " \n", Some("a { }"), true),
            ("stores", "a {", None, true),
            ("stores", "", Some("a { }"), true),
            ("stores", "// none", Some("// none"), false),
            ("added", "", None, true),
            ("added", "", None, true),
        ] {
            let group = FleetGroup::new(&block(name, content), &running);
            assert_eq!(served_content(&group).as_deref(), served, "{content:?}");
            assert_eq!(group.content_error().is_some(), has_error, "{content:?}");
            running = vec![group];
        }
    }

    #[test]
    fn raising_the_percentage_only_adds_canaries() {
        let [none, few, more, all] = [0, 5, 20, 100].map(|percent| {
            let group = group("a { }", percent);
            Vec::from_iter((0..2000).filter(|n| group.config_of(&format!("store-{n}")).unwrap().1))
        });
        assert_eq!((none.len(), all.len()), (0, 2000));
        assert!((70..130).contains(&few.len()), "{}", few.len());
        assert!(few.iter().all(|edge| more.contains(edge)));
        // SHA-256 of "abc" starts with ba78.
        assert_eq!(percentile("abc"), f64::from(0xba78) * 100.0 / 65536.0);
    }

    #[test]
    fn named_canaries_replace_only_the_default_percentage() {
        let count = |arguments: &str| {
            let group = group_with(&format!("content = \"a {{ }}\"\n{arguments}"));
            (0..1000)
                .filter(|n| group.config_of(&format!("store-{n}")).unwrap().1)
                .count()
        };
        assert_eq!(count(r#"ids = ["store-3", "store-99*"]"#), 12);
        assert_eq!(count(""), count("percent = 5"));
        assert_eq!(count("ids = [\"store-3\"]\npercent = 5"), count("") + 1);
    }

    #[test]
    fn empty_or_invalid_canary_is_not_served() {
        for content in ["\n", "password hunter2 {"] {
            let group = group(content, 100);
            let response = group.config_of("a").unwrap().0.response.clone();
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
