//! Converts OpenTelemetry Collector configurations. Collector pipelines list shared components,
//! whereas each Corten component lists its consumers.
//!
//! Pipelines with the same name, such as `traces/eu` and `logs/eu`, form a group. Processors and
//! exporters are instantiated once per group; receivers, connectors and the `prometheus` exporter,
//! which has a port, only once.

mod agent;
pub(crate) mod alloy_engine;
pub(crate) mod annotation;
mod clickhouse;
mod connectors;
mod conventions;
mod cycles;
mod defaults;
pub(crate) mod documents;
mod exporters;
mod extensions;
mod failover;
mod feature_gates;
mod internal_metrics;
mod kafka;
mod labels;
mod legacy;
mod loki;
mod manifest;
mod periodic_reader;
mod processors;
mod profiles;
mod prometheus;
pub(crate) mod providers;
mod receivers;
mod routing;
mod stores;
mod transport;
mod unknown_sections;

use std::cell::RefCell;

use self::{
    feature_gates::FeatureGates, providers::ValueProviders, unknown_sections::UnknownValues,
};
use crate::{
    Exists, ReadFiles,
    body::{BlockBody, GeneratedBlock, block_label, label_in, list, quote},
    report::DiagnosticLevel,
    scalar::VariableSyntax,
    table::{Converter, FieldMapping, SourceProgram, elsewhere, group, ignored, inexact, moved},
    yaml::YamlNode,
};

/// A Collector component type that has an equivalent.
struct CollectorComponent {
    /// The type name and its aliases.
    names: &'static [&'static str],
    component: &'static str,
    fields: &'static [FieldMapping],
    /// The signals that it emits.
    signals: &'static [&'static str],
    /// Builds additional components that it needs.
    companions: Option<Companions>,
}

/// Adds arguments to a component and returns its additional components.
type Companions = fn(&mut Converter, &ComponentSource<'_>, &mut BlockBody) -> Vec<GeneratedBlock>;

/// The source configuration of a component.
struct ComponentSource<'a> {
    root: &'a YamlNode,
    settings: &'a YamlNode,
    label: &'a str,
}

const SIGNALS: &[&str] = &["metrics", "logs", "traces"];

const FILE: &[FieldMapping] = &[
    elsewhere("receivers"),
    elsewhere("processors"),
    elsewhere("exporters"),
    elsewhere("connectors"),
    elsewhere("extensions"),
    group(
        "service",
        &[
            elsewhere("extensions"),
            elsewhere("pipelines"),
            group(
                "telemetry",
                &[
                    group(
                        "logs",
                        &[
                            elsewhere("level"),
                            elsewhere("encoding"),
                            ignored("development", NO_EQUIVALENT),
                            ignored("disable_caller", NO_EQUIVALENT),
                            ignored("disable_stacktrace", NO_EQUIVALENT),
                            ignored("sampling", NO_EQUIVALENT),
                            ignored("output_paths", "logs are written to standard error"),
                            ignored("error_output_paths", "logs are written to standard error"),
                            moved(
                                "initial_fields",
                                "add the fields in the agent that collects Corten's logs",
                            ),
                            inexact("processors", OWN_LOGS),
                        ],
                    ),
                    elsewhere("metrics"),
                    moved(
                        "traces",
                        "use the `tracing` block; see docs/reference/tracing.md",
                    ),
                    elsewhere("resource"),
                ],
            ),
        ],
    ),
];

const NO_EQUIVALENT: &str = "the `logging` block has no equivalent setting";
const OWN_LOGS: &str = "Corten's own logs are not exported; set `write_to` in the `logging` block";

/// The pipeline for one signal in a group.
struct CollectorPipeline {
    group: String,
    /// The scope of its processors: the group, or the pipeline itself.
    processor_scope: String,
    signal: String,
    receivers: Vec<String>,
    processors: Vec<String>,
    exporters: Vec<String>,
}

struct PipelineBuilder<'a> {
    exists: Exists,
    root: &'a YamlNode,
    /// A prefix for all labels.
    prefix: &'a str,
    all: Vec<CollectorPipeline>,
    names: RefCell<internal_metrics::CollectorNames>,
    labels: RefCell<labels::LabelClaims>,
}

/// Converts a configuration.
pub(crate) fn convert(
    root: &YamlNode,
    exists: Exists,
    read_files: ReadFiles<'_>,
) -> (Converter, BlockBody) {
    convert_with(root, &FeatureGates::default(), None, exists, read_files)
}

fn convert_with(
    root: &YamlNode,
    gates: &FeatureGates,
    providers: Option<ValueProviders<'_>>,
    exists: Exists,
    read_files: ReadFiles<'_>,
) -> (Converter, BlockBody) {
    let mut converter = Converter::new(VariableSyntax::Collector, exists);
    converter.program = SourceProgram::Collector;
    converter.alloy_engines = providers.map(|_| Vec::new());
    gates.report_unsupported(&mut converter.report);

    let mut root = manifest::extract_configuration(&mut converter, root);
    let resolved = documents::expand_path_keys(&mut root).and_then(|()| match providers {
        Some(providers) => providers::resolve_references(&mut converter, &root, providers),
        None => {
            providers::report_unconvertible(&mut converter, &root);
            Ok(root)
        }
    });
    let mut root = match resolved {
        Ok(root) => root,
        Err(error) => {
            converter
                .report
                .add(DiagnosticLevel::Critical, error.line, error.message);
            return (converter, BlockBody::default());
        }
    };

    // Resolving leaves this syntax in place only if a reference remains.
    let has_unknown = providers.is_some() && converter.variables == VariableSyntax::Collector;
    let unknown = has_unknown.then(|| UnknownValues::find(&root));

    prometheus::include_scrape_files(&mut converter, &mut root, read_files);
    defaults::apply_defaults(&mut converter, &mut root, gates);
    conventions::apply_conventions(&mut root, gates);
    legacy::upgrade_config(&mut converter, &mut root);
    let root = &root;
    converter.convert(FILE, root);
    check_pipelines(&mut converter, root);
    let mut body = BlockBody::default();
    convert_logging(converter.variables, root, &mut body);
    add_components(&mut converter, root, "", &mut body);
    body.set_origins(
        0,
        root.entry("service")
            .map_or(root.line, |service| service.line),
    );
    if unknown.is_some_and(|unknown| unknown.tolerate(&mut converter.report)) {
        // The remaining components would refer to those that could not be converted.
        body = BlockBody::default();
    }
    (converter, body)
}

/// Reports missing pipelines and misspelled keys, which would otherwise omit components silently.
fn check_pipelines(converter: &mut Converter, root: &YamlNode) {
    let pipelines = root
        .get("service")
        .and_then(|service| service.get("pipelines"))
        .map(YamlNode::entries)
        .unwrap_or_default();
    if pipelines.is_empty() {
        let message = "`service.pipelines` is empty, so no data is received or exported";
        converter
            .report
            .add(DiagnosticLevel::Warning, None, message);
    }
    for entry in pipelines.iter().flat_map(|it| it.value.entries()) {
        let key = entry.key.as_str();
        if !matches!(key, "receivers" | "processors" | "exporters") {
            let message = format!(
                "unknown pipeline key `{key}`: expected `receivers`, `processors` or `exporters`"
            );
            converter.report.error(entry.line, message);
        }
    }
}

/// Adds the components of a configuration, with a prefix on their labels.
pub(crate) fn add_components(
    converter: &mut Converter,
    root: &YamlNode,
    prefix: &str,
    body: &mut BlockBody,
) {
    let service = root.get("service").cloned().unwrap_or_default();
    extensions::convert(converter, root, &service, body);
    let pipelines = PipelineBuilder {
        exists: converter.exists,
        root,
        prefix,
        all: read_pipelines(converter, root, &service),
        names: RefCell::default(),
        labels: RefCell::default(),
    };
    let mut groups: Vec<_> = pipelines
        .all
        .iter()
        .map(|pipeline| pipeline.group.as_str())
        .collect();
    groups.dedup();
    let build_components = |converter: &mut Converter| {
        let mut components = BlockBody::default();
        let mut used = Vec::new();
        pipelines.names.take();
        for group in &groups {
            pipelines.group(converter, group, &mut used, &mut components);
        }
        components
    };

    let mut components = build_components(converter);
    let conflicts = pipelines.labels.borrow().conflicts();
    if !conflicts.is_empty() {
        let message = format!(
            "several components would have the ID `{}`, so their labels get a suffix; queues and positions that are stored under that ID are not moved",
            conflicts.join("`, `")
        );
        converter
            .report
            .add(DiagnosticLevel::Warning, None, message);
        components = build_components(converter);
    }
    body.append(components);
    internal_metrics::convert(converter, root, &pipelines.names.borrow(), body);
}

/// Returns the pipelines sorted by group, then in [`SIGNALS`] order.
fn read_pipelines(
    converter: &mut Converter,
    root: &YamlNode,
    service: &YamlNode,
) -> Vec<CollectorPipeline> {
    let mut pipelines = Vec::new();
    let has_profiles = profiles::are_convertible(converter, root, service);

    for entry in service
        .get("pipelines")
        .map(YamlNode::entries)
        .unwrap_or_default()
    {
        let (signal, group) = split_id(&entry.key);
        if signal == profiles::SIGNAL && !has_profiles {
            continue;
        }
        if !SIGNALS.contains(&signal) && signal != profiles::SIGNAL {
            let message = format!("`{signal}` pipelines are not supported");
            converter.report.error(entry.line, message);
            continue;
        }

        let ids = |key: &str| {
            let ids = entry
                .value
                .get(key)
                .map(YamlNode::elements)
                .unwrap_or_default();
            ids.iter()
                .filter_map(|id| id.text().map(str::to_owned))
                .collect::<Vec<_>>()
        };
        let receivers = ids("receivers");
        let exporters = ids("exporters");
        if receivers.is_empty() || exporters.is_empty() {
            let message = format!(
                "the pipeline `{}` has no receiver or no exporter",
                entry.key
            );
            converter
                .report
                .add(DiagnosticLevel::Critical, entry.line, message);
        }

        pipelines.push(CollectorPipeline {
            group: group.to_owned(),
            processor_scope: group.to_owned(),
            signal: signal.to_owned(),
            receivers,
            processors: ids("processors"),
            exporters,
        });
    }

    let signal_rank = |signal: &str| {
        SIGNALS
            .iter()
            .position(|known| *known == signal)
            .unwrap_or(SIGNALS.len())
    };
    pipelines.sort_by(|a, b| {
        (&a.group, signal_rank(&a.signal)).cmp(&(&b.group, signal_rank(&b.signal)))
    });

    break_cycles(
        &mut pipelines,
        root.get("connectors").unwrap_or(&YamlNode::default()),
    );
    pipelines
}

/// Gives a pipeline its own processors if it shares one with a pipeline of the same group that
/// feeds it through a connector. Sharing it would create a cycle.
fn break_cycles(pipelines: &mut [CollectorPipeline], connectors: &YamlNode) {
    let loops = |to: &CollectorPipeline| {
        pipelines.iter().any(|from| {
            let connects =
                |id: &String| connectors.entry(id).is_some() && to.receivers.contains(id);
            let connected = from.exporters.iter().any(connects);
            let shared = from.processors.iter().any(|id| to.processors.contains(id));
            from.group == to.group && connected && shared
        })
    };
    let has_loop: Vec<bool> = pipelines.iter().map(loops).collect();
    for (pipeline, has_loop) in pipelines.iter_mut().zip(has_loop) {
        // Profiles often pass the same processors in another order, which would also be a cycle.
        if has_loop || pipeline.signal == profiles::SIGNAL {
            separate_processors(pipeline);
        }
    }
    // Pipelines may also list their processors in different orders.
    if cycles::has_cycle(pipelines, connectors) {
        pipelines.iter_mut().for_each(separate_processors);
    }
}

fn separate_processors(pipeline: &mut CollectorPipeline) {
    let parts = [pipeline.group.as_str(), pipeline.signal.as_str()];
    pipeline.processor_scope = parts.join("_").trim_start_matches('_').to_owned();
}

/// Splits an ID such as `otlp/eu` into its type and name.
fn split_id(id: &str) -> (&str, &str) {
    let (kind, name) = id.split_once('/').unwrap_or((id, ""));
    (kind.trim(), name.trim())
}

/// Returns a component's label in the result.
fn label_of(group: &str, id: &str) -> String {
    // These types share their component with another type.
    const SHARED: [&str; 4] = ["gen_ai_normalizer", "groupbytrace", "logging", "nop"];
    let name = match split_id(id) {
        (kind, name) if !SHARED.contains(&kind) => name.to_owned(),
        (kind, "") => kind.to_owned(),
        (kind, name) => format!("{kind}_{name}"),
    };
    let or_default = |name: &str| match name {
        "" => "default".to_owned(),
        name => name.to_owned(),
    };
    match (group, name.as_str()) {
        ("", "") => "default".to_owned(),
        (group, name) => block_label(&format!("{}_{}", or_default(group), or_default(name))),
    }
}

/// Looks up the mapping for an ID, even if this build lacks the component.
fn find_mapping(
    components: &'static [CollectorComponent],
    id: &str,
) -> Option<&'static CollectorComponent> {
    let kind = split_id(id).0;
    components
        .iter()
        .find(|component| component.names.contains(&kind))
}

/// Alternatives for common types that have no equivalent.
const ALTERNATIVES: &[(&str, &str)] = &[
    (
        "mongodb",
        "use `prometheus.exporter.mongodb`, which has different metric names",
    ),
    (
        "mysql",
        "use `prometheus.exporter.mysql`, which has different metric names",
    ),
    (
        "routing",
        "use the `routing` connector instead of the processor",
    ),
    (
        "snmp",
        "use `prometheus.exporter.snmp`, which has different metric names",
    ),
    (
        "spanmetrics",
        "the processor was replaced by a connector; move it to `connectors` and add a metrics \
         pipeline for its output",
    ),
];

fn suggest_alternative(id: &str) -> &'static str {
    // Newer type names separate words with underscores.
    let word = |kind: &str| kind.replace('_', "");
    let kind = word(split_id(id).0);
    let found = ALTERNATIVES.iter().find(|(other, _)| word(other) == kind);
    found.map_or(
        "keep this part in a Collector that exchanges OTLP with Corten",
        |(_, alternative)| alternative,
    )
}

impl PipelineBuilder<'_> {
    fn group(
        &self,
        converter: &mut Converter,
        group: &str,
        used: &mut Vec<String>,
        body: &mut BlockBody,
    ) {
        let here = || {
            self.all
                .iter()
                .filter(move |pipeline| pipeline.group == group)
        };

        for id in deduplicate_ids(here().flat_map(|pipeline| &pipeline.receivers)) {
            if split_id(id).0 != "nop" && !self.is_connector(id) && !used.contains(id) {
                used.push(id.clone());
                let next = |signal: &str| self.after_source(id, signal);
                self.component(
                    converter,
                    ("receivers", receivers::ALL),
                    group,
                    id,
                    &next,
                    body,
                );
            }
        }

        for processor_scope in deduplicate_ids(here().map(|pipeline| &pipeline.processor_scope)) {
            self.processors(converter, processor_scope, body);
        }

        let exporters = || deduplicate_ids(here().flat_map(|pipeline| &pipeline.exporters));
        for id in exporters().into_iter().filter(|id| !self.is_connector(id)) {
            if self.exporter_group(group, id) != group {
                continue;
            }
            self.component(
                converter,
                ("exporters", exporters::ALL),
                group,
                id,
                &|_| Vec::new(),
                body,
            );
        }

        for id in exporters().into_iter().filter(|id| self.is_connector(id)) {
            if self.first_group(id) == group {
                let next = |signal: &str| self.after_source(id, signal);
                self.component(
                    converter,
                    ("connectors", connectors::ALL),
                    group,
                    id,
                    &next,
                    body,
                );
            }
        }
    }

    fn processors(&self, converter: &mut Converter, processor_scope: &str, body: &mut BlockBody) {
        let here = || {
            self.all
                .iter()
                .filter(move |pipeline| pipeline.processor_scope == processor_scope)
        };
        for id in deduplicate_ids(here().flat_map(|pipeline| &pipeline.processors)) {
            let next = |signal: &str| {
                let pipeline = here().find(|pipeline| pipeline.signal == signal);
                let at = |pipeline: &CollectorPipeline| {
                    pipeline.processors.iter().position(|other| other == id)
                };
                let next = pipeline.and_then(|found| Some(self.next_inputs(found, at(found)? + 1)));
                next.unwrap_or_default()
            };
            let known = ("processors", processors::ALL);
            self.component(converter, known, processor_scope, id, &next, body);
        }
    }

    fn component(
        &self,
        converter: &mut Converter,
        (section, known): (&str, &'static [CollectorComponent]),
        group: &str,
        id: &str,
        next: &dyn Fn(&str) -> Vec<String>,
        body: &mut BlockBody,
    ) {
        let entry = self.root.get(section).and_then(|section| section.entry(id));
        let Some(entry) = entry else {
            let message =
                format!("a pipeline refers to `{id}`, which is not defined in `{section}`");
            converter
                .report
                .add(DiagnosticLevel::Critical, None, message);
            return;
        };

        let Some(component) = self::find_mapping(known, id) else {
            let message = format!(
                "`{id}` is not converted: there is no equivalent component; {}",
                suggest_alternative(id)
            );
            converter.report.error(entry.line, message);
            return;
        };
        if !converter.has(component.component, entry, suggest_alternative(id)) {
            return;
        }

        let mut arguments = converter.convert(component.fields, &entry.value);
        let label = self.label(component, group, id);
        let mut blocks = BlockBody::default();
        if let Some(companions) = component.companions {
            let source = ComponentSource {
                root: self.root,
                settings: &entry.value,
                label: &label,
            };
            let companions = companions(converter, &source, &mut arguments);
            companions.into_iter().for_each(|block| blocks.push(block));
        }

        if component.component == failover::CONNECTOR.component {
            arguments.append(self.priority_levels(converter, id, &entry.value));
        }
        if component.component == routing::CONNECTOR.component {
            arguments.append(self.routes(converter, id, &entry.value));
        }

        if !component.signals.is_empty() {
            for signal in SIGNALS {
                if section == "receivers"
                    && !component.signals.contains(signal)
                    && !next(signal).is_empty()
                {
                    let message =
                        format!("`{id}` is in a {signal} pipeline, but does not produce {signal}");
                    converter.report.inexact(entry.line, message);
                }
            }

            let mut output = BlockBody::default();
            let stable = component
                .signals
                .iter()
                .filter(|signal| **signal != profiles::SIGNAL);
            for signal in stable.chain(&[profiles::SIGNAL]) {
                let consumers = next(signal);
                if !consumers.is_empty() {
                    output.set(signal, list(&consumers));
                }
            }
            arguments.block("output", output);
        }

        blocks.push(GeneratedBlock::new(component.component, &label, arguments));
        self.names.borrow_mut().add(section, id, &blocks);
        blocks.set_origins(0, entry.line);
        body.append(blocks);
    }

    fn label(&self, component: &CollectorComponent, group: &str, id: &str) -> String {
        let label = label_in(self.prefix, &label_of(group, id));
        self.labels
            .borrow_mut()
            .claim(component.component, label, group, id)
    }

    fn is_connector(&self, id: &str) -> bool {
        let connectors = self.root.get("connectors");
        connectors.is_some_and(|connectors| connectors.entry(id).is_some())
    }

    /// Returns the group whose instance of an exporter `group` uses.
    fn exporter_group<'g>(&'g self, group: &'g str, id: &str) -> &'g str {
        if split_id(id).0 == "prometheus" {
            self.first_group(id)
        } else {
            group
        }
    }

    /// Returns the first group that exports to a connector or exporter.
    fn first_group(&self, id: &str) -> &str {
        let sends =
            |pipeline: &&CollectorPipeline| pipeline.exporters.iter().any(|other| other == id);
        let pipeline = self.all.iter().find(sends);
        pipeline
            .map(|found| found.group.as_str())
            .unwrap_or_default()
    }

    /// Returns the consumers of a receiver's or connector's signal, across all groups.
    fn after_source(&self, id: &str, signal: &str) -> Vec<String> {
        let from = |pipeline: &&CollectorPipeline| {
            pipeline.signal == signal && pipeline.receivers.iter().any(|other| other == id)
        };
        self.all
            .iter()
            .filter(from)
            .flat_map(|pipeline| self.next_inputs(pipeline, 0))
            .collect()
    }

    fn find(
        &self,
        components: &'static [CollectorComponent],
        id: &str,
    ) -> Option<&'static CollectorComponent> {
        find_mapping(components, id).filter(|component| (self.exists)(component.component))
    }

    /// Returns the input of the processor at index `at`, or of the exporters after the last
    /// processor. Unsupported processors are skipped.
    fn next_inputs(&self, pipeline: &CollectorPipeline, at: usize) -> Vec<String> {
        let input = |component: &CollectorComponent, group: &str, id: &str| {
            format!(
                "{}.{}.input",
                component.component,
                self.label(component, group, id)
            )
        };

        let mut rest = pipeline.processors.iter().skip(at);
        let next = rest.find_map(|id| Some((self.find(processors::ALL, id)?, id)));
        if let Some((component, id)) = next {
            return vec![input(component, &pipeline.processor_scope, id)];
        }

        let exporters = pipeline.exporters.iter().filter_map(|id| {
            if self.is_connector(id) {
                Some(input(
                    self.find(connectors::ALL, id)?,
                    self.first_group(id),
                    id,
                ))
            } else {
                Some(input(
                    self.find(exporters::ALL, id)?,
                    self.exporter_group(&pipeline.group, id),
                    id,
                ))
            }
        });
        exporters.collect()
    }
}

fn deduplicate_ids<'a>(ids: impl Iterator<Item = &'a String>) -> Vec<&'a String> {
    let mut found = Vec::new();
    for id in ids {
        if !found.contains(&id) {
            found.push(id);
        }
    }
    found
}

fn convert_logging(variables: VariableSyntax, root: &YamlNode, body: &mut BlockBody) {
    let telemetry = root
        .get("service")
        .and_then(|service| service.get("telemetry"));
    let Some(logs) = telemetry.and_then(|telemetry| telemetry.get("logs")) else {
        return;
    };
    let mut logging = BlockBody::default();
    let level = logs.text_of("level");
    let word = level.to_ascii_lowercase();
    if variables.are_in(level) {
        logging.set("level", variables.expression(level));
    } else if matches!(word.as_str(), "debug" | "warn" | "error") {
        logging.set("level", quote(&word));
    }
    if logs.text_of("encoding") == "json" {
        logging.set("format", quote("json"));
    }
    if !logging.is_empty() {
        body.block("logging", logging);
    }
}
