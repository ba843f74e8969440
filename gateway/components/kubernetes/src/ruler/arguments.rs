//! Arguments shared by the components that sync rules to a ruler.

use std::collections::BTreeMap;

use engine::graph::ComponentError;
use support::{ArgumentError, blocks::http_client::HttpClientArguments};

use crate::SelectorBlock;

/// The ruler to sync to, and the resources to sync.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// URL of the ruler.
    #[attr]
    address: String,
    /// Labels to add to every rule. They override the rule's own labels.
    #[attr(default)]
    pub(super) external_labels: BTreeMap<String, String>,
    /// The tenant that owns the rules. If empty, no tenant header is sent.
    #[attr(default)]
    pub(super) tenant_id: String,
    /// Whether to use the deprecated ruler API path, `/api/v1/rules`.
    #[attr(default = false)]
    use_legacy_routes: bool,
    #[squash]
    pub(super) client: HttpClientArguments,
    /// Label matchers to add to every selector in every query.
    #[block(default)]
    pub(super) extra_query_matchers: ExtraQueryMatchers,
    /// Selects the namespaces to discover `PrometheusRule` resources in.
    #[block(default)]
    pub(super) rule_namespace_selector: SelectorBlock,
    /// Selects the `PrometheusRule` resources to sync.
    #[block(default)]
    pub(super) rule_selector: SelectorBlock,
}

/// Label matchers to add to every selector in every query.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub(super) struct ExtraQueryMatchers {
    /// A label matcher.
    #[block(name = "matcher")]
    pub(super) matchers: Vec<MatcherBlock>,
}

/// A label matcher. It replaces any matcher that the query has for the same label.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct MatcherBlock {
    /// `=`, `!=`, `=~` or `!~`.
    #[attr]
    pub(super) match_type: String,
    /// The label name.
    #[attr]
    pub(super) name: String,
    /// The value to match.
    #[attr(default)]
    pub(super) value: String,
    /// Takes the value to match from this label of the `PrometheusRule` resource, instead of
    /// `value`.
    #[attr(default)]
    pub(super) value_from_label: String,
}

impl MatcherBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if !matches!(self.match_type.as_str(), "=" | "!=" | "=~" | "!~") {
            return Err(ArgumentError::new("match_type", "must be =, !=, =~ or !~"));
        }
        if self.value.is_empty() == self.value_from_label.is_empty() {
            Err(ArgumentError::new(
                "value",
                "or value_from_label must be set, but not both",
            ))
        } else {
            Ok(())
        }
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let endpoint = self.client.at(&self.address);
        endpoint
            .map(drop)
            .map_err(|why| ArgumentError::new("address", why))
    }

    /// Returns the URL of the ruler's rule groups, at `path` or the legacy path, and the HTTP
    /// client settings.
    ///
    /// # Errors
    /// Fails if the address is invalid.
    pub(super) fn at(&self, path: &str) -> Result<(String, HttpClientArguments), ComponentError> {
        let (url, client) = self.client.at(&self.address)?;
        let path = if self.use_legacy_routes {
            "/api/v1/rules"
        } else {
            path
        };
        let base = url.to_string();
        Ok((format!("{}{path}", base.trim_end_matches('/')), client))
    }
}

/// Validates the arguments whose names differ between components.
pub fn check(
    sync_interval: std::time::Duration,
    names: [(&'static str, &String); 2],
) -> Result<(), ArgumentError> {
    if sync_interval.is_zero() {
        return Err(ArgumentError::new(
            "sync_interval",
            "must be greater than 0",
        ));
    }
    match names.into_iter().find(|(_, value)| value.is_empty()) {
        Some((argument, _)) => Err(ArgumentError::new(argument, "must not be empty")),
        None => Ok(()),
    }
}
