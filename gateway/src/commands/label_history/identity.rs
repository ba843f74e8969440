//! Describes a component by its backend or its files, regardless of its position.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use syntax::ast::{Attribute, Block, Body};
use xxhash_rust::xxh64::xxh64;

/// The arguments that select a backend, or the data to read.
const TARGETS: &str = "additional_endpoints brokers endpoint endpoints host hosts include matches path s3_bucket targets url";

/// The arguments that distinguish the users of one backend.
const ACCOUNTS: &str = "index pipeline s3_bucket tenant_id topic user username";

/// What a label stood for. Values are hashed, because they can contain credentials.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ComponentIdentity {
    pub(super) kind: String,
    /// The label that the component runs with. It is empty until one is assigned.
    pub(super) label: String,
    pub(super) generated_label: String,
    is_removed: bool,
    targets: BTreeSet<u64>,
    directories: BTreeSet<u64>,
    account: BTreeSet<u64>,
    /// The conditions for the tags that an exporter receives.
    routes: BTreeSet<u64>,
    /// Whether the routes come from the `match` of a Fluent Bit output. `None` in the history of
    /// 0.3.0, whose routes can be empty although the output had a `match`.
    #[serde(default)]
    has_match_filter: Option<bool>,
    arguments: BTreeSet<u64>,
}

impl ComponentIdentity {
    /// Returns `None` for a component that has neither a queue nor offsets.
    pub(super) fn new(block: &Block, file: &Body, text: &str) -> Option<Self> {
        let name = block.name.dotted();
        let kind = match name.as_str() {
            // With `use_loki_positions`, these two have the same offsets.
            "otelcol.receiver.filelog" => "loki.source.file",
            "otelcol.exporter.debug" | "otelcol.exporter.loki" | "otelcol.exporter.prometheus" => {
                return None;
            }
            "loki.write" | "loki.source.docker" | "loki.source.file" | "loki.source.journal" => {
                &name
            }
            "otelcol.receiver.awscloudwatch"
            | "otelcol.receiver.awss3"
            | "otelcol.receiver.journald"
            | "otelcol.receiver.k8s_events"
            | "otelcol.receiver.k8sobjects"
            | "otelcol.receiver.receiver_creator" => &name,
            _ if name.starts_with("otelcol.exporter.") => &name,
            _ => return None,
        };

        let label = &block.label.as_ref()?.text;
        let mut identity = Self {
            kind: kind.to_owned(),
            generated_label: label.clone(),
            routes: find_routes(label, file, text),
            has_match_filter: Some(file.blocks().any(|block| block.id() == match_filter(label))),
            ..Self::default()
        };
        identity.add_arguments(&block.body, text);
        Some(identity)
    }

    fn add_arguments(&mut self, body: &Body, text: &str) {
        for block in body
            .blocks()
            .filter(|block| block.name.dotted() != "output")
        {
            self.add_arguments(&block.body, text);
        }

        for attribute in body
            .attributes()
            .filter(|attribute| attribute.name.text != "forward_to")
        {
            let name = attribute.name.text.as_str();
            let value = value_text(attribute, text);
            let argument = hash_text(&format!("{name}={value}"));
            self.arguments.insert(argument);
            if ACCOUNTS.split(' ').any(|account| account == name)
                || name == "headers" && value.to_lowercase().contains("x-scope-orgid")
            {
                self.account.insert(argument);
            }
            if TARGETS.split(' ').any(|target| target == name) {
                self.add_targets(value);
            }
        }
    }

    fn add_targets(&mut self, value: &str) {
        let elements = match value.strip_prefix('[') {
            Some(list) if !list.contains("coalesce(") => list.split(',').collect(),
            _ => vec![value],
        };
        for element in elements {
            let target = match element.split_once(" = ") {
                Some((key, path)) if key.trim_end().ends_with("__path__") => path,
                Some(_) => continue,
                None => element,
            };
            let target = target.trim_matches([' ', '\t', '\n', '{', '}', ']']);
            if !target.is_empty() {
                self.targets.insert(hash_text(target));
                let fixed = target.split('*').next().unwrap_or(target);
                self.directories.extend(
                    fixed
                        .rsplit_once('/')
                        .map(|(directory, _)| hash_text(directory)),
                );
            }
        }
    }

    /// Ranks `previous` as this component's predecessor, or returns `None` if it cannot be.
    pub(super) fn similarity(&self, previous: &Self) -> Option<[usize; 6]> {
        let has_same_name = self.generated_label == previous.generated_label;
        let lacks_routes = previous.has_match_filter.is_none() && previous.routes.is_empty();
        let has_same_routes = self.routes == previous.routes;
        let shared_targets = if self.account == previous.account {
            self.targets.intersection(&previous.targets).count()
        } else {
            0
        };

        // Offsets apply only to their own files, whereas a backlog must not reach another backend
        // unless only the address or account was corrected.
        let is_edited = if self.kind.starts_with("loki.source.") {
            has_same_name || !self.directories.is_disjoint(&previous.directories)
        } else {
            has_same_name
                && (has_same_routes || lacks_routes && self.has_match_filter == Some(true))
        };
        let is_unchanged = self.arguments == previous.arguments;
        let is_related = is_unchanged || shared_targets > 0 || is_edited && !previous.is_removed;

        (self.kind == previous.kind && is_related).then(|| {
            [
                usize::from(is_unchanged),
                shared_targets,
                usize::from(!previous.is_removed),
                usize::from(has_same_routes),
                self.arguments.intersection(&previous.arguments).count()
                    + self.directories.intersection(&previous.directories).count(),
                usize::from(has_same_name),
            ]
        })
    }

    pub(super) fn to_removed(&self) -> Self {
        Self {
            is_removed: true,
            ..self.clone()
        }
    }
}

/// The ID of the filter for a Fluent Bit output's `match`.
fn match_filter(label: &str) -> String {
    format!("otelcol.processor.filter.{label}_match")
}

/// Finds Fluentd's routes to a label, and the filter for a Fluent Bit output's `match`.
fn find_routes(label: &str, file: &Body, text: &str) -> BTreeSet<u64> {
    let reference = format!(".{label}.input");
    let filter = match_filter(label);
    let mut routes = BTreeSet::new();
    for component in file.blocks() {
        for block in component.body.blocks() {
            let mut outputs = block
                .body
                .blocks()
                .flat_map(|output| output.body.attributes());
            if outputs.any(|output| value_text(output, text).contains(&reference))
                || component.id() == filter
            {
                let conditions = block
                    .body
                    .attributes()
                    .filter(|attribute| attribute.name.text.starts_with("condition"));
                routes.extend(conditions.map(|condition| hash_text(value_text(condition, text))));
            }
        }
    }
    routes
}

fn value_text<'a>(attribute: &Attribute, text: &'a str) -> &'a str {
    let span = attribute.value.span();
    &text[span.start as usize..span.end as usize]
}

fn hash_text(text: &str) -> u64 {
    xxh64(text.as_bytes(), 0)
}
