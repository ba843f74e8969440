//! Converts Vector configurations. Vector components list their inputs, whereas Corten components
//! list their consumers.
//!
//! Vector events have fields and Loki entries have labels. Each field that is used downstream
//! becomes a label named after its path, and each sink keeps only the labels that it configures.

mod approximations;
mod condition;
mod field_types;
mod remap;
mod sinks;
mod sources;
mod transforms;
mod vrl;
mod wildcards;
mod word_classes;

use std::collections::BTreeSet;

use crate::{
    Exists,
    body::{BlockBody, GeneratedBlock, block_label},
    events,
    report::DiagnosticLevel,
    scalar::VariableSyntax,
    table::{Converter, FieldMapping, elsewhere, ignored, inexact, unsupported},
    wiring::{DataConsumer, DataModel, PipelineWiring},
    yaml::{MapEntry, YamlNode},
};

const FILE: &[FieldMapping] = &[
    elsewhere("sources"),
    elsewhere("transforms"),
    elsewhere("sinks"),
    ignored("data_dir", "use the `--storage.path` flag"),
    ignored("api", "see `--server.http.listen-addr`"),
    ignored("acknowledgements", QUEUED_IN_WAL),
    ignored(
        "healthchecks",
        "Corten runs no startup health checks, so an unreachable backend does not prevent startup",
    ),
    unsupported("log_schema", "use the default field names"),
    ignored("schema", "log lines have no named fields"),
    inexact("timezone", "set `location` in a `stage.timestamp`"),
    ignored("expire_metrics", "internal metrics do not expire"),
    ignored("expire_metrics_secs", "internal metrics do not expire"),
    unsupported(
        "enrichment_tables",
        "use `loki.enrich` or `prometheus.enrich`",
    ),
    unsupported("secret", "read secrets with `remote.vault` or `local.file`"),
    unsupported("tests", "rewrite the unit tests for `corten test`"),
    unsupported("include", "convert the included files separately"),
];

const QUEUED_IN_WAL: &str = "accepted data is queued in the WAL until it is delivered";

/// One output of a source or transform.
#[derive(Clone, Copy)]
struct ComponentOutput<'a> {
    entry: &'a MapEntry,
    output: &'a str,
}

struct VectorTopology<'a> {
    sources: &'a [MapEntry],
    transforms: &'a [MapEntry],
    sinks: &'a [MapEntry],
    /// The paths of the fields that are used anywhere.
    read: BTreeSet<String>,
    /// The first path segment of every field that is read or written, and the variables that are
    /// assigned more than once in all transforms.
    shared_names: BTreeSet<String>,
    wiring: PipelineWiring,
}

/// Converts a configuration.
pub(crate) fn convert(root: &YamlNode, exists: Exists) -> (Converter, BlockBody) {
    let mut converter = Converter::new(VariableSyntax::Vector, exists);
    converter.convert(FILE, root);
    let part = |key| root.get(key).map(YamlNode::entries).unwrap_or_default();
    let mut vector = VectorTopology {
        sources: part("sources"),
        transforms: part("transforms"),
        sinks: part("sinks"),
        read: BTreeSet::new(),
        shared_names: BTreeSet::new(),
        wiring: PipelineWiring::default(),
    };
    vector.check(&mut converter);
    vector.collect_used_fields();
    vector.collect_shared_names();
    vector.check_fields(&mut converter);
    for source in vector.sources {
        sources::convert(&mut vector, &mut converter, source);
    }
    for transform in vector.transforms {
        transforms::convert(&mut vector, &mut converter, transform);
    }
    for sink in vector.sinks {
        sinks::convert(&mut vector, &mut converter, sink);
    }
    let mut body = BlockBody::default();
    vector.wiring.append_to(&mut converter, &mut body);
    (converter, body)
}

/// Splits a template such as `app-{{ kubernetes.pod_name }}` into literals and field paths, which
/// are marked `true`.
fn split_template(text: &str) -> Vec<(bool, String)> {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((before, after_open)) = rest.split_once("{{") {
        let Some((field, after)) = after_open.split_once("}}") else {
            break;
        };
        if !before.is_empty() {
            parts.push((false, before.to_owned()));
        }
        let pieces = field.trim().trim_start_matches('.').split('"').enumerate();
        let path = pieces
            .map(|(at, piece)| match at % 2 {
                0 => piece.to_owned(),
                _ => events::key_to_segment(piece),
            })
            .collect();
        parts.push((true, path));
        rest = after;
    }
    if !rest.is_empty() {
        parts.push((false, rest.to_owned()));
    }
    parts
}

/// Returns the field paths in a template.
fn template_fields(text: &str) -> impl Iterator<Item = String> {
    let parts = split_template(text).into_iter();
    parts.filter_map(|(is_field, path)| is_field.then_some(path))
}

impl<'a> VectorTopology<'a> {
    /// Reports inputs that do not exist.
    fn check(&self, converter: &mut Converter) {
        for entry in self.transforms.iter().chain(self.sinks) {
            let inputs = entry.value.get("inputs");
            for input in inputs.map(YamlNode::elements).unwrap_or_default() {
                let text = input.text().unwrap_or_default();
                if self.origins(entry, text).is_empty() {
                    let message = format!(
                        "`{}` has an input that is not defined in this file",
                        entry.key
                    );
                    converter
                        .report
                        .add(DiagnosticLevel::Critical, input.line, message);
                }
            }
        }
    }

    /// Collects the fields that are used.
    fn collect_used_fields(&mut self) {
        let mut read = BTreeSet::new();
        for sink in self.sinks {
            read.extend(sinks::list_templates(&sink.value).flat_map(template_fields));
        }
        for transform in self.transforms {
            transforms::visit_used_fields(&transform.value, &mut |path| {
                read.insert(path.to_owned());
            });
        }
        let programs = self
            .transforms
            .iter()
            .filter_map(|it| it.value.get("source"));
        let copies: Vec<_> = programs.flat_map(remap::copied_types).collect();
        while let Some((_, origin)) = copies
            .iter()
            .find(|(target, origin)| read.contains(target) && !read.contains(origin))
        {
            read.insert(origin.clone());
        }
        // The message is the log line, not a label.
        read.remove("message");
        read.remove("");
        self.read = read;
    }

    fn collect_shared_names(&mut self) {
        let mut paths: Vec<String> = Vec::new();
        for sink in self.sinks {
            paths.extend(sinks::list_templates(&sink.value).flat_map(template_fields));
        }
        for transform in self.transforms {
            match transform.value.get("source") {
                Some(program) => remap::collect_fields(program, &mut paths),
                None => {
                    transforms::visit_used_fields(&transform.value, &mut |path| {
                        paths.push(path.to_owned())
                    });
                }
            }
        }
        let mut assigned = BTreeSet::new();
        let programs = self
            .transforms
            .iter()
            .filter_map(|it| it.value.get("source"));
        let variables = programs.flat_map(remap::assigned_variables);
        paths.extend(variables.filter(|name| !assigned.insert(name.clone())));
        let roots = paths.iter().filter_map(|path| path.split('.').next());
        self.shared_names = roots.map(str::to_owned).collect();
    }

    /// Reports the used fields that Vector provides and the result does not.
    fn check_fields(&self, converter: &mut Converter) {
        for part in self.transforms.iter().chain(self.sinks) {
            // A template that is only `source_type` becomes a constant.
            let is_constant =
                |text: &&str| split_template(text) == [(true, "source_type".to_owned())];
            let templates = sinks::list_templates(&part.value).filter(|text| !is_constant(text));
            let mut paths: Vec<String> = templates.flat_map(template_fields).collect();

            let parses_time = part.value.text_of("source").contains("parse_timestamp");
            transforms::visit_used_fields(&part.value, &mut |path| {
                if path != "message" && !(path == "timestamp" && parses_time) {
                    paths.push(path.to_owned());
                }
            });

            let kinds = self.source_kinds(part);
            for path in paths {
                let is_ambiguous = |other: &String| {
                    *other != path && events::extracted_name(other) == events::extracted_name(&path)
                };
                let problem = if kinds.iter().any(|kind| sources::lacks_field(kind, &path)) {
                    "which is not available in the generated configuration; set it with a relabel rule or stage"
                } else if self.read.iter().any(is_ambiguous) {
                    "which maps to the same label as another field; rename one of them"
                } else {
                    continue;
                };

                let key = &part.key;
                let path = events::display_path(&path);
                let message = format!("`{key}` uses the field `{path}`, {problem}");
                converter.report.error(part.line, message);
            }
        }
    }

    /// Resolves an input of `consumer`, which is a name, a name with an output, or a wildcard.
    fn origins(&self, consumer: &MapEntry, input: &'a str) -> Vec<ComponentOutput<'a>> {
        let all_components = || self.sources.iter().chain(self.transforms);
        let is_name = all_components().any(|entry| entry.key == input);
        if input.contains(['*', '?']) || input.contains('[') && !is_name {
            // In Vector, a wildcard never matches the component that lists it.
            let others = all_components().filter(|entry| entry.key != consumer.key);
            return wildcards::find_outputs(input, others);
        }

        let (name, output) = if is_name {
            (input, "")
        } else {
            input.rsplit_once('.').unwrap_or((input, ""))
        };
        let found = all_components().find(|entry| entry.key == name);
        found
            .map(|entry| ComponentOutput { entry, output })
            .into_iter()
            .collect()
    }

    /// Returns the data model that a transform receives, by following its first input back to a
    /// source.
    fn input_form(&self, mut entry: &'a MapEntry) -> DataModel {
        // The loop is bounded because the file may contain cycles.
        for _ in 0..=self.transforms.len() {
            let inputs = entry.value.get("inputs").map(YamlNode::elements);
            let first = inputs.and_then(|inputs| inputs.first()?.text());
            let origins = first
                .map(|input| self.origins(entry, input))
                .unwrap_or_default();
            let Some(origin) = origins.first() else {
                break;
            };
            match (
                sources::data_model(origin.entry.value.text_of("type")),
                origin.output,
            ) {
                (Some(DataModel::Signal(_)), "metrics") => return DataModel::Signal("metrics"),
                (Some(DataModel::Signal(_)), "traces") => return DataModel::Signal("traces"),
                (Some(form), _) => return form,
                (None, _) => entry = origin.entry,
            }
        }
        DataModel::Lines
    }

    /// Returns the type of a component's upstream sources, if they all have the same one.
    fn kind_of_sources(&self, part: &'a MapEntry) -> Option<&'a str> {
        let mut kinds = self.source_kinds(part);
        kinds.pop_first().filter(|_| kinds.is_empty())
    }

    /// Returns the types of a component's upstream sources.
    fn source_kinds(&self, part: &'a MapEntry) -> BTreeSet<&'a str> {
        let mut parts = vec![part];
        let mut kinds = BTreeSet::new();
        let mut next = 0;
        while let Some(part) = parts.get(next).copied() {
            next += 1;
            let inputs = part.value.get("inputs").map(YamlNode::elements);
            let inputs = inputs.unwrap_or_default().iter().filter_map(YamlNode::text);
            for origin in inputs.flat_map(|input| self.origins(part, input)) {
                let entry = origin.entry;
                if self.sources.iter().any(|source| source.key == entry.key) {
                    kinds.insert(entry.value.text_of("type"));
                } else if parts.iter().all(|part| part.key != entry.key) {
                    parts.push(entry);
                }
            }
        }
        kinds
    }

    /// Returns the prefixes with which sinks map all pod labels.
    fn pod_labels(&self) -> impl Iterator<Item = &'a str> {
        let labels = self
            .sinks
            .iter()
            .filter_map(|sink| sink.value.get("labels"));
        labels.flat_map(YamlNode::entries).filter_map(|entry| {
            let is_all = split_template(entry.value.text().unwrap_or_default())
                == [(true, sinks::POD_LABELS.to_owned())];
            entry.key.strip_suffix('*').filter(|_| is_all)
        })
    }

    /// Whether a sink receives only Vector's internal metrics.
    fn exposes_own_metrics(&self, sink: &'a MapEntry) -> bool {
        let inputs = sink.value.get("inputs").map(YamlNode::elements);
        let inputs = inputs.unwrap_or_default().iter().filter_map(YamlNode::text);
        let mut origins = inputs.flat_map(|input| self.origins(sink, input));
        origins.all(|origin| origin.entry.value.text_of("type") == "internal_metrics")
    }

    /// Returns the consumers of an output. Unconverted transforms are skipped.
    fn consumers(&self, name: &str, output: &str, form: DataModel) -> Vec<DataConsumer> {
        let mut found = Vec::new();
        let mut passed = vec![(name, output)];
        let mut next = 0;
        while let Some((name, output)) = passed.get(next).copied() {
            next += 1;
            let takes = |&entry: &&'a MapEntry| self.takes(entry, name, output);
            for transform in self.transforms.iter().filter(takes) {
                match transforms::find_consumers(transform, form) {
                    Some(consumers) => found.extend(consumers),
                    None if passed.iter().any(|(name, _)| *name == transform.key) => {}
                    None => passed.push((&transform.key, "")),
                }
            }
            let sinks = self.sinks.iter().filter(takes);
            found.extend(sinks.filter_map(|sink| sinks::find_consumer(sink, form)));
        }
        found
    }

    /// Whether a transform or sink lists this output as an input.
    fn takes(&self, entry: &'a MapEntry, name: &str, output: &str) -> bool {
        let inputs = entry.value.get("inputs").map(YamlNode::elements);
        inputs.unwrap_or_default().iter().any(|input| {
            let origins = self.origins(entry, input.text().unwrap_or_default());
            origins.iter().any(|origin| {
                let matches_any_output = origin.output.is_empty() || output.is_empty();
                origin.entry.key == name && (matches_any_output || origin.output == output)
            })
        })
    }

    /// Returns the receiver expressions for an output.
    fn receivers(&mut self, name: &str, output: &str, form: DataModel) -> Vec<String> {
        let consumers = self.consumers(name, output, form);
        self.wiring.reach(form, &consumers)
    }
}

fn labeled_block(component: &str, name: &str, body: BlockBody) -> GeneratedBlock {
    GeneratedBlock::new(component, &block_label(name), body)
}
