//! Converts the receiver settings in a pod's discovery annotation.
//!
//! The pod's author is not the gateway's operator, so the settings cannot name files or other
//! hosts or call `env()`, and `${env:NAME}` is not expanded.

use std::collections::BTreeMap;

use serde_json::json;

use super::{find_mapping, receivers};
use crate::{
    DiagnosticLevel,
    body::BlockBody,
    prometheus::template_jobs,
    scalar::VariableSyntax,
    table::{Converter, SourceProgram},
    yaml::{self, NodeContent, YamlNode},
};

/// Settings that cannot name a file or an address. A receiver's new settings are refused by default.
const ALLOWED_KEYS: &[&str] = &[
    "attributes",
    "body",
    "ca_pem",
    "cert_pem",
    "cipher_suites",
    "collection_interval",
    "databases",
    "encoding",
    "exclude",
    "exclude_databases",
    "exclude_older_than",
    "fingerprint_size",
    "force_flush_period",
    "header",
    "headers",
    "include_file_name",
    "include_file_path",
    "include_file_record_number",
    "initial_delay",
    "insecure",
    "insecure_skip_verify",
    "key_pem",
    "max_log_size",
    "max_version",
    "method",
    "metrics",
    "min_version",
    "multiline",
    "operators",
    "password",
    "poll_interval",
    "preserve_leading_whitespaces",
    "preserve_trailing_whitespaces",
    "resource",
    "resource_attributes",
    "retry_on_failure",
    "server_name_override",
    "start_at",
    "timeout",
    "username",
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
    /// An expression would read the gateway's environment.
    #[error("`env()` cannot be used in an annotation")]
    Environment,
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

fn print_if_exact(
    converter: Converter,
    name: &str,
    arguments: BlockBody,
) -> Result<String, AnnotationError> {
    let mut diagnostics = converter.report.finish().into_iter();
    if let Some(error) = diagnostics.find(|diagnostic| diagnostic.level >= DiagnosticLevel::Inexact)
    {
        return Err(AnnotationError::Invalid(error.message));
    }

    let mut file = BlockBody::default();
    file.block(name, arguments);
    file.print()
        .map_err(|error| AnnotationError::Invalid(error.to_string()))
}

impl AnnotatedReceiver {
    /// Returns a block with the receiver's arguments and an empty `output`.
    ///
    /// # Errors
    /// Fails if the settings are invalid, not allowed or cannot be converted exactly.
    pub fn convert(&self) -> Result<String, AnnotationError> {
        let receiver = self.find_receiver()?;
        let mut given = self.read_config()?;
        self.resolve(&mut given)?;
        self.check_settings(&given)?;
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
        self.print_block(&defaults, given)
    }

    /// Like [`convert`](Self::convert), for the expanded settings of the operator's own template.
    ///
    /// # Errors
    /// Fails if the settings are invalid or cannot be converted exactly.
    pub fn convert_trusted(&self) -> Result<String, AnnotationError> {
        if matches!(self.kind.as_str(), "prometheus" | "prometheussimple") {
            return self.convert_scrape_jobs();
        }

        let defaults = match self.find_receiver()?.component {
            "otelcol.receiver.filelog" | "otelcol.receiver.httpcheck" => json!({}),
            _ => json!({"endpoint": self.target}),
        };
        self.print_block(&defaults, self.read_config()?)
    }

    fn convert_scrape_jobs(&self) -> Result<String, AnnotationError> {
        let settings = self.read_config()?;
        let mut converter = Converter::new(VariableSyntax::None, |_| true);
        converter.program = SourceProgram::Collector;

        let jobs = if self.kind == "prometheus" {
            template_jobs::convert_receiver(&mut converter, &settings)
        } else {
            template_jobs::convert_simple_receiver(&mut converter, &settings, &self.target)
        };
        print_if_exact(converter, "jobs", jobs)
    }

    fn find_receiver(&self) -> Result<&'static super::CollectorComponent, AnnotationError> {
        find_mapping(receivers::ALL, &self.kind)
            .ok_or_else(|| AnnotationError::Invalid(format!("unknown receiver `{}`", self.kind)))
    }

    fn read_config(&self) -> Result<YamlNode, AnnotationError> {
        yaml::read(&self.config).map_err(|error| AnnotationError::Invalid(error.message))
    }

    fn print_block(
        &self,
        defaults: &serde_json::Value,
        given: YamlNode,
    ) -> Result<String, AnnotationError> {
        let receiver = self.find_receiver()?;
        let mut settings = YamlNode::from_json(1, defaults);
        settings.overlay(given);
        let mut converter = Converter::new(VariableSyntax::None, |_| true);
        let mut arguments = converter.convert(receiver.fields, &settings);
        arguments.block("output", BlockBody::default());
        print_if_exact(converter, receiver.component, arguments)
    }

    fn check_settings(&self, settings: &YamlNode) -> Result<(), AnnotationError> {
        // Any other value would replace the default endpoint.
        let NodeContent::Map(entries) = &settings.content else {
            return Err(AnnotationError::Invalid(
                "expected a map of settings".to_owned(),
            ));
        };
        entries.iter().try_for_each(|entry| {
            let mut elements = entry.value.elements().iter();
            match entry.key.as_str() {
                "endpoint" => self.check_endpoint(&entry.value),
                "endpoints" => elements.try_for_each(|url| self.check_endpoint(url)),
                "targets" | "tls" => elements.try_for_each(|map| self.check_settings(map)),
                "transport" if entry.value.text() == Some("tcp") => Ok(()),
                key if ALLOWED_KEYS.contains(&key) => Ok(()),
                key => Err(AnnotationError::ForbiddenKey(key.to_owned())),
            }
        })
    }

    fn check_endpoint(&self, endpoint: &YamlNode) -> Result<(), AnnotationError> {
        let text = endpoint.text().unwrap_or_default();
        let address = text
            .strip_prefix("http://")
            .or(text.strip_prefix("https://"))
            .map_or(Some(text), |rest| rest.split('/').next());
        if address == Some(self.target.as_str()) {
            Ok(())
        } else {
            Err(AnnotationError::ForeignEndpoint(self.target.clone()))
        }
    }

    /// Expands the variables in all values. The result is checked, because the pod sets them too.
    fn resolve(&self, node: &mut YamlNode) -> Result<(), AnnotationError> {
        match &mut node.content {
            NodeContent::List(elements) => elements
                .iter_mut()
                .try_for_each(|element| self.resolve(element)),
            NodeContent::Map(entries) => entries
                .iter_mut()
                .try_for_each(|entry| self.resolve(&mut entry.value)),
            NodeContent::Scalar { text, .. } => {
                *text = self.expand(text)?;
                if may_call_env(text) {
                    return Err(AnnotationError::Environment);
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

/// An operator's expression can call a function only by its literal name, with nothing but
/// whitespace and comments before the parenthesis.
fn may_call_env(text: &str) -> bool {
    text.match_indices("env").any(|(at, name)| {
        let rest = text[at + name.len()..].trim_start();
        !text[..at].ends_with(char::is_alphabetic)
            && ["(", "//", "/*"].iter().any(|next| rest.starts_with(next))
    })
}
