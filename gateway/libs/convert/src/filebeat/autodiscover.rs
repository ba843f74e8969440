//! Converts autodiscover. Each template becomes one input for all its containers: the variables in
//! its paths become wildcards, and the receiver finds a file's container by the ID in its path.

use serde_json::{Value, json};

use super::{
    inputs::FilebeatInput,
    metadata::{DOCKER, KUBERNETES, MetadataBlocks},
    modules,
    operators::{to_json, validate_operator},
    settings::{check_references, list_at, read_flag, set_strings, setting_at},
};
use crate::{
    table::{Converter, FieldMapping, also, elsewhere, group, unsupported},
    yaml::YamlNode,
};

const DEFAULT_PATH: &str = "/var/lib/docker/containers/${data.container.id}/*-json.log";

const PROVIDER: &[FieldMapping] = &[
    elsewhere("type"),
    elsewhere("resource"),
    elsewhere("templates"),
    group(
        "hints",
        &[elsewhere("enabled"), elsewhere("default_config")],
    ),
    unsupported(
        "appenders",
        "add their settings to the templates or to `hints.default_config`",
    ),
    unsupported("prefix", "use hints that start with `co.elastic.logs/`"),
];

struct ProviderInputs {
    name: &'static str,
    blocks: MetadataBlocks,
    inputs: Vec<FilebeatInput>,
}

pub(super) fn provider_inputs(
    converter: &mut Converter,
    settings: &YamlNode,
) -> Vec<FilebeatInput> {
    let (name, fields) = match settings.text_of("type") {
        "docker" => ("docker", DOCKER),
        "kubernetes" => ("kubernetes", KUBERNETES),
        _ => {
            let message = "only the `docker` and `kubernetes` providers are converted: keep this one in Filebeat and send to `otelcol.receiver.beats`";
            converter.report.error(settings.line, message);
            return Vec::new();
        }
    };
    converter.convert(&[also(PROVIDER), also(fields)], settings);
    converter.require(
        settings,
        "resource",
        "pod",
        "use an input for the files of the node",
    );

    let mut provider = ProviderInputs {
        name,
        blocks: MetadataBlocks::default(),
        inputs: Vec::new(),
    };
    provider.blocks.connect(converter, name, settings);

    let conditions: Vec<_> = list_at(settings, "templates")
        .iter()
        .map(|template| provider.add_template(converter, template))
        .collect();
    // Hints apply only to containers that match no template.
    if let Some(hints) = settings.get("hints")
        && read_flag(converter, hints, "enabled", true)
        && !conditions.contains(&None)
    {
        let unmatched = (!conditions.is_empty()).then(|| json!({ "not": { "or": conditions } }));
        provider.add_hints(converter, hints, unmatched);
    }

    provider.inputs
}

impl ProviderInputs {
    /// Returns the template's condition.
    fn add_template(&mut self, converter: &mut Converter, template: &YamlNode) -> Option<Value> {
        converter.convert(&[elsewhere("condition"), elsewhere("config")], template);
        let condition = template.get("condition").map(|node| {
            let condition = to_json(node);
            check_references(converter, node);
            let operator = json!({ "type": "beats_processors", "processors": { "if": condition } });
            validate_operator(converter, node.line, "this condition", &operator);
            condition
        });
        for config in list_at(template, "config") {
            let inputs = match config.get("module") {
                Some(_) => modules::fileset_inputs(converter, config),
                None => vec![config.clone()],
            };
            for input in inputs {
                self.add(
                    converter,
                    input,
                    &json!({ "provider": self.name, "condition": condition }),
                );
            }
        }
        condition
    }

    fn add_hints(&mut self, converter: &mut Converter, hints: &YamlNode, condition: Option<Value>) {
        let message = "the hints `module`, `fileset`, `pipeline` and `raw` are ignored and logged as errors: add a template for containers that use them";
        converter.report.inexact(hints.line, message);
        let default = hints.get("default_config").cloned();
        let mut input = default.unwrap_or_else(|| YamlNode::empty(hints.line));
        let is_enabled = read_flag(converter, &input, "enabled", true);
        input.remove("enabled");
        if input.entries().is_empty() {
            set_strings(&mut input, "type", &["container"]);
            set_strings(&mut input, "paths", &[DEFAULT_PATH]);
        }
        let selection = json!({ "provider": self.name, "condition": condition, "hints": true, "default_enabled": is_enabled });
        self.add(converter, input, &selection);
    }

    fn add(&mut self, converter: &mut Converter, settings: YamlNode, selection: &Value) {
        let mut input = FilebeatInput::new(settings);
        let settings = &mut input.settings;
        let paths: Vec<_> = list_at(settings, "paths")
            .iter()
            .filter_map(YamlNode::text)
            .collect();
        if !paths.iter().all(|path| path.contains("container.id}")) {
            let message = "autodiscover is converted only for paths with the container's ID: use `${data.container.id}`, or a plain input";
            converter.report.error(settings.line, message);
        }
        let paths: Vec<_> = paths.into_iter().map(with_wildcards).collect();
        set_strings(settings, "paths", &paths);
        let id = setting_at(settings, "id")
            .and_then(YamlNode::text)
            .unwrap_or(self.name);
        let id = with_wildcards(id);
        set_strings(settings, "id", &[id]);
        input.blocks = self.blocks.clone();
        input
            .blocks
            .add(converter, settings.line, "autodiscover", selection);
        self.inputs.push(input);
    }
}

fn with_wildcards(path: &str) -> String {
    let mut parts = path.split("${data.");
    let mut glob = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.split_once('}').map_or(part, |(_, rest)| rest);
        // Two stars in a row would match subdirectories.
        glob = format!(
            "{}*{}",
            glob.trim_end_matches('*'),
            rest.trim_start_matches('*')
        );
    }
    glob
}
