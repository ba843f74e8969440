//! Scrape classes: shared settings that an administrator defines and resources select by name.

use support::{
    ArgumentError,
    blocks::{
        http_client::{Authorization, HttpClientArguments, TlsConfig},
        rule::RuleBlock,
    },
};

use super::http::HttpClientFields;

/// The scrape classes conflict, or a resource names an unknown one.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClassError {
    #[error("has the duplicate name {0:?}")]
    DuplicateName(String),
    #[error("can set default = true only once")]
    SeveralDefaults,
    #[error(
        "unknown scrapeClass {0:?}: the component has no scrape_class block \
                     with that name"
    )]
    Unknown(String),
}

/// Settings for resources that select this class with `scrapeClass`. A resource's own settings take
/// precedence.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct ScrapeClass {
    /// Name of the class.
    #[attr]
    name: String,
    /// Applies the class to resources that select none. At most one class can be the default.
    #[attr(default = false)]
    default: bool,
    /// Metadata to attach to targets.
    #[block]
    attach_metadata: Option<AttachMetadata>,
    /// `Authorization` header to send if the resource has no credentials.
    #[block]
    authorization: Option<Authorization>,
    /// Relabel rules to apply to each series, after the resource's own rules.
    #[block(name = "metric_relabel_rule")]
    pub(super) series_rules: Vec<RuleBlock>,
    /// Relabel rules to apply to each target, before the resource's own rules.
    #[block(name = "relabel_rule")]
    pub(super) rules: Vec<RuleBlock>,
    /// TLS settings to use if the resource has none. Unlike a resource, they can refer to local
    /// files.
    #[block]
    tls_config: Option<TlsConfig>,
}

/// Metadata to attach to targets, unless the resource overrides it.
#[derive(syntax::Arguments, Clone, Copy, Debug, PartialEq)]
struct AttachMetadata {
    /// Attaches the metadata of each target's node.
    #[attr(default = false)]
    node: bool,
}

impl ScrapeClass {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.name.is_empty() {
            Err(ArgumentError::new("name", "must not be empty"))
        } else {
            Ok(())
        }
    }

    /// Whether to attach node metadata to targets.
    pub(super) fn has_nodes(&self) -> bool {
        self.attach_metadata.is_some_and(|it| it.node)
    }

    /// Fills in the HTTP client settings that the resource leaves unset.
    pub(super) fn complete(&self, client: &mut HttpClientArguments, fields: &HttpClientFields) {
        if !fields.has_tls() {
            client.tls_config.clone_from(&self.tls_config);
        }
        if !client.has_credentials() {
            client.authorization.clone_from(&self.authorization);
        }
    }
}

/// Validates a component's classes.
///
/// # Errors
/// Fails on a duplicate name or on more than one default.
pub(super) fn check_classes(classes: &[ScrapeClass]) -> Result<(), ClassError> {
    for (at, class) in classes.iter().enumerate() {
        let before = &classes[..at];
        if before.iter().any(|other| other.name == class.name) {
            return Err(ClassError::DuplicateName(class.name.clone()));
        }
        if class.default && before.iter().any(|other| other.default) {
            return Err(ClassError::SeveralDefaults);
        }
    }
    Ok(())
}

/// Returns the class that applies to a resource, if any.
///
/// # Errors
/// Fails if the resource names an undefined class.
pub(super) fn find_class<'a>(
    classes: &'a [ScrapeClass],
    spec: &serde_json::Value,
) -> Result<Option<&'a ScrapeClass>, ClassError> {
    match spec["scrapeClass"].as_str().unwrap_or_default() {
        "" => Ok(classes.iter().find(|class| class.default)),
        name => {
            let class = classes.iter().find(|class| class.name == name);
            class
                .map(Some)
                .ok_or_else(|| ClassError::Unknown(name.to_owned()))
        }
    }
}
