//! Finds the parts of a component's block that mask logs or set their tenant.
//!
//! It reads the block instead of the decoded arguments, which validation lacks if they depend on a
//! missing variable.

use std::sync::LazyLock;

use regex::Regex;
use syntax::{
    Span, Value,
    ast::{Attribute, Block, Body},
};

use crate::{
    batch::TENANT_LABEL,
    graph::{
        connections::{Connections, nested_attributes},
        plan::PlannedNode,
    },
};

/// The stages that replace or remove a part of an entry.
const MASKING_STAGES: [&str; 6] = [
    "stage.label_drop",
    "stage.label_keep",
    "stage.luhn",
    "stage.output",
    "stage.replace",
    "stage.structured_metadata_drop",
];

/// OTTL statements that remove, replace or hash data. Other uses of `set` only add information.
static MASKING_STATEMENT: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r#"(?x)
        ^\s*(delete|keep|replace)_\w+\s*\(
        | \b(SHA1|SHA256|SHA512|MD5|FNV|Murmur3Hash\w*|XXH\w+)\b
        | ^\s*set\s*\(\s*(log\.)?body\b[^,]*,\s*"
        | ^\s*set\s*\([^,]*,\s*(nil\b|""|"[^"]*(?i:redact|mask|hidden|\*\*|xxx))
    "#;
    Regex::new(pattern).expect("the pattern is valid")
});

/// Why the overflow must not skip a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum ProtectionPurpose {
    Masking,
    Tenant,
}

impl ProtectionPurpose {
    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Masking => "masks data",
            Self::Tenant => "sets the tenant",
        }
    }
}

/// A component, stage, rule, action or statement that the overflow must not skip.
pub(super) struct Protection {
    pub(super) purpose: ProtectionPurpose,
    pub(super) span: Span,
    /// The names of the component and of the block in it.
    kind: (String, String),
    /// Sorted by name.
    settings: Vec<(String, Value)>,
}

impl Protection {
    pub(super) fn has_effect_of(&self, other: &Self) -> bool {
        self.kind == other.kind && self.settings == other.settings
    }
}

pub(super) fn find_protections(
    node: &PlannedNode,
    connections: &Connections<'_>,
) -> Vec<Protection> {
    let name = node.name();
    let blocks = match name.as_str() {
        "loki.secretfilter" | "otelcol.processor.redaction" | "otelcol.processor.tenant" => {
            vec![&*node.block]
        }
        "loki.process"
        | "loki.relabel"
        | "otelcol.processor.attributes"
        | "otelcol.processor.resource" => nested_blocks(&node.block.body),
        "otelcol.processor.transform" => return masking_statements(node, connections),
        _ => return Vec::new(),
    };

    let outputs = connections.outputs(node);
    let is_setting = |attribute: &&Attribute| {
        let mut outputs = outputs.iter();
        !outputs.any(|output| output.attribute.span() == attribute.span())
    };
    let setting = |attribute: &Attribute| {
        // A list that contains an unknown value would not equal itself.
        let value =
            Some(connections.evaluate(node, attribute)).filter(|value| !value.has_unknown());
        (attribute.name.text.clone(), value.unwrap_or(Value::Unknown))
    };
    let as_protection = |block: &Block| {
        let attributes = nested_attributes(&block.body).into_iter();
        let mut settings: Vec<_> = attributes.filter(is_setting).map(setting).collect();
        settings.sort_by(|one, other| one.0.cmp(&other.0));
        let block_name = block.name.dotted();
        Some(Protection {
            purpose: purpose_of(&block_name, &settings)?,
            span: block.header(),
            kind: (name.clone(), block_name),
            settings,
        })
    };
    blocks.into_iter().filter_map(as_protection).collect()
}

fn nested_blocks(body: &Body) -> Vec<&Block> {
    let nested = body.blocks().flat_map(|block| nested_blocks(&block.body));
    body.blocks().chain(nested).collect()
}

fn purpose_of(block: &str, settings: &[(String, Value)]) -> Option<ProtectionPurpose> {
    let get = |name: &str| {
        let found = settings.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value)
    };
    let is_one_of = |name: &str, words: &[&str]| matches!(get(name), Some(Value::String(text)) if words.iter().any(|word| text.eq_ignore_ascii_case(word)));

    let sets_tenant = match block {
        "otelcol.processor.tenant" | "stage.tenant" => true,
        "stage.labels" | "stage.static_labels" => {
            matches!(get("values"), Some(Value::Object(labels)) if labels.get(TENANT_LABEL).is_some())
        }
        "rule" => is_one_of("target_label", &[TENANT_LABEL]),
        _ => false,
    };
    if sets_tenant {
        return Some(ProtectionPurpose::Tenant);
    }

    let masks = match block {
        "loki.secretfilter" | "otelcol.processor.redaction" => true,
        "action" => is_one_of("action", &["delete", "hash", "update"]),
        "rule" => {
            let overwrites_source = matches!(
                (get("source_labels"), get("target_label")),
                (Some(Value::Array(sources)), Some(target)) if sources.contains(target)
            );
            let changes_only_case = is_one_of("action", &["lowercase", "uppercase"]);
            is_one_of("action", &["labeldrop", "labelkeep"])
                || overwrites_source && !changes_only_case
        }
        stage => MASKING_STAGES.contains(&stage),
    };
    masks.then_some(ProtectionPurpose::Masking)
}

fn masking_statements(node: &PlannedNode, connections: &Connections<'_>) -> Vec<Protection> {
    let mut found = Vec::new();
    for block in node.block.body.blocks() {
        let list = match block.name.dotted().as_str() {
            "log_statements" => "statements",
            "statements" => "log",
            _ => continue,
        };
        let mut attributes = block.body.attributes();
        let Some(attribute) = attributes.find(|attribute| attribute.name.text == list) else {
            continue;
        };
        let Value::Array(statements) = connections.evaluate(node, attribute) else {
            continue;
        };
        for statement in statements.iter() {
            if matches!(statement, Value::String(text) if MASKING_STATEMENT.is_match(text)) {
                found.push(Protection {
                    purpose: ProtectionPurpose::Masking,
                    span: attribute.name.span,
                    kind: (node.name(), String::new()),
                    settings: vec![(String::new(), statement.clone())],
                });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statements_that_remove_or_replace_data_mask() {
        for statement in [
            r#"delete_key(log.attributes, "password")"#,
            r#" keep_keys(attributes, ["a"])"#,
            r#"replace_pattern(log.body, "\\d+", "n")"#,
            r#"set(attributes["user"], SHA256(attributes["user"]))"#,
            r#"set(log.body, "gone") where log.severity_number < 9"#,
            r#"set(attributes["token"], "[REDACTED]")"#,
            r#"set(attributes["token"], "***")"#,
            r#"set(attributes["token"], nil)"#,
        ] {
            assert!(MASKING_STATEMENT.is_match(statement), "{statement}");
        }
        for statement in [
            r#"set(attributes["cluster"], "eu-1")"#,
            r#"set(attributes["line"], log.body)"#,
            r#"set(severity_text, "INFO") where attributes["masked"] == nil"#,
            "set(log.body, ParseJSON(log.body))",
            r#"merge_maps(attributes, ParseJSON(body), "insert")"#,
        ] {
            assert!(!MASKING_STATEMENT.is_match(statement), "{statement}");
        }
    }
}
