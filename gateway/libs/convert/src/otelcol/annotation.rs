//! Converts the receiver settings in a pod's discovery annotation.
//!
//! The pod's author is not the gateway's operator, so the settings cannot name files or other
//! hosts, and `${env:NAME}` is not expanded.

use std::collections::BTreeMap;

use serde_json::json;

use super::{known, receivers};
use crate::{
    DiagnosticLevel,
    body::BlockBody,
    scalar::VariableSyntax,
    table::Converter,
    yaml::{self, NodeContent, YamlNode},
};

const FORBIDDEN_KEYS: [&str; 7] = [
    "ca_file",
    "cert_file",
    "delete_after_read",
    "include",
    "key_file",
    "proxy_url",
    "transport",
];

/// Why an annotation cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AnnotationError {
    /// The settings cannot be parsed or converted.
    #[error("invalid config annotation: {0}")]
    Invalid(String),
    /// A key would give access to more than the pod.
    #[error("`{0}` cannot be set in an annotation")]
    ForbiddenKey(String),
    /// An endpoint is not that of the pod.
    #[error("the endpoint must be the pod's address, {0}; write it as `endpoint` in backticks")]
    ForeignEndpoint(String),
    /// The text between backticks is not a variable.
    #[error("unsupported expression `{0}`; use a variable such as `endpoint` or `pod.name`")]
    Expression(String),
}

/// A receiver that a pod's annotations request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnnotatedReceiver {
    /// The Collector's name for the type of receiver.
    pub kind: String,
    /// The settings in YAML.
    pub config: String,
    /// The address to scrape, or the pattern of the log files.
    pub target: String,
    /// The values of expressions in backticks.
    pub variables: BTreeMap<String, String>,
}

impl AnnotatedReceiver {
    /// Returns a block with the receiver's arguments and an empty `output`.
    ///
    /// # Errors
    /// Fails if the settings are invalid, not allowed or cannot be converted exactly.
    pub fn convert(&self) -> Result<String, AnnotationError> {
        let receiver = known(receivers::ALL, &self.kind)
            .ok_or_else(|| AnnotationError::Invalid(format!("unknown receiver `{}`", self.kind)))?;
        let mut given =
            yaml::read(&self.config).map_err(|error| AnnotationError::Invalid(error.message))?;
        self.resolve("", &mut given)?;
        let target = &self.target;
        let defaults = match receiver.component {
            "otelcol.receiver.filelog" => json!({
                "include": [target],
                "include_file_name": false,
                "include_file_path": true,
                "operators": [{"id": "container-parser", "type": "container"}],
            }),
            "otelcol.receiver.httpcheck" => {
                json!({"targets": [{"endpoint": format!("http://{target}")}]})
            }
            "otelcol.receiver.nginx" => json!({"endpoint": format!("http://{target}/status")}),
            _ => json!({"endpoint": target}),
        };
        let mut settings = YamlNode::from_json(1, &defaults);
        settings.overlay(given);
        let mut converter = Converter::new(VariableSyntax::None, |_| true);
        let mut arguments = converter.convert(receiver.fields, &settings);
        let mut diagnostics = converter.report.finish().into_iter();
        if let Some(error) = diagnostics.find(|it| it.level >= DiagnosticLevel::Inexact) {
            return Err(AnnotationError::Invalid(error.message));
        }
        arguments.block("output", BlockBody::default());
        let mut file = BlockBody::default();
        file.block(receiver.component, arguments);
        file.print()
            .map_err(|error| AnnotationError::Invalid(error.to_string()))
    }

    /// Expands and checks the value of `key`.
    fn resolve(&self, key: &str, node: &mut YamlNode) -> Result<(), AnnotationError> {
        if FORBIDDEN_KEYS.contains(&key) && (key, node.text()) != ("transport", Some("tcp")) {
            return Err(AnnotationError::ForbiddenKey(key.to_owned()));
        }
        match &mut node.content {
            NodeContent::List(elements) => elements
                .iter_mut()
                .try_for_each(|element| self.resolve(key, element)),
            NodeContent::Map(entries) => entries
                .iter_mut()
                .try_for_each(|entry| self.resolve(&entry.key, &mut entry.value)),
            NodeContent::Scalar { text, .. } => {
                *text = self.expand(text)?;
                let address = text
                    .strip_prefix("http://")
                    .or(text.strip_prefix("https://"))
                    .map_or(Some(text.as_str()), |rest| rest.split('/').next());
                if matches!(key, "endpoint" | "endpoints") && address != Some(self.target.as_str())
                {
                    return Err(AnnotationError::ForeignEndpoint(self.target.clone()));
                }
                Ok(())
            }
        }
    }

    fn expand(&self, mut text: &str) -> Result<String, AnnotationError> {
        let mut expanded = String::new();
        while let Some((before, rest)) = text.split_once('`') {
            if let Some(before) = before.strip_suffix('\\') {
                expanded.extend([before, "`"]);
                text = rest;
                continue;
            }
            let (name, after) = rest
                .split_once('`')
                .ok_or_else(|| AnnotationError::Invalid("a backtick is not closed".to_owned()))?;
            let value = self
                .variables
                .get(name.trim())
                .ok_or_else(|| AnnotationError::Expression(name.to_owned()))?;
            expanded.extend([before, value.as_str()]);
            text = after;
        }
        Ok(expanded + text)
    }
}
