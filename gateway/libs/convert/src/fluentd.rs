//! Converts Fluentd configurations.
//!
//! An event is an OTLP log record whose body is the Fluentd record and whose attribute `fluent.tag`
//! is the tag. Parsers and filters become OTTL statements, and `<match>` directives become routes.
//! Reading a parameter marks it as used, and every parameter that is left is reported as an error.

pub(crate) mod archives;
mod concat;
pub(crate) mod directive;
mod elasticsearch;
mod filters;
mod formatters;
mod forward;
mod grep_output;
mod grok;
mod http;
pub(crate) mod http_output;
pub(crate) mod includes;
mod influxdb;
mod inputs;
pub(crate) mod joiner;
pub(crate) mod kafka;
pub(crate) mod kubernetes;
pub(crate) mod loki;
pub(crate) mod parse_call;
mod parsers;
pub(crate) mod patterns;
mod placeholders;
mod reader;
mod reformer;
mod retag;
mod splunk;
pub(crate) mod statements;
pub(crate) mod strings;
pub(crate) mod time;
mod transformer;
mod unused;

use std::collections::HashMap;

use self::{directive::Directive, includes::IncludedFiles, statements::StatementGroup};
use crate::{
    ReadFiles,
    body::{BlockBody, GeneratedBlock, block_label, list, quote},
    report::{ConversionReport, DiagnosticLevel},
    yaml::SyntaxError,
};

/// The label of the directives outside any `<label>`.
const ROOT: &str = "@ROOT";

/// Limits the recursion through `relabel` outputs.
const LABEL_DEPTH_MAX: usize = 32;

/// Limits the copies of a label's filters and routes that `rewrite_tag_filter` needs.
const REWRITES_MAX: usize = 8;

/// The outputs that emit events again, usually with another tag.
const REWRITERS: [&str; 3] = ["grep", "record_reformer", "rewrite_tag_filter"];

/// The expressions for the inputs of the components that receive an event next.
pub(crate) type NextInputs = Vec<String>;

/// The generated components. They are added from the outputs back to the sources.
#[derive(Default)]
pub(crate) struct ComponentList {
    blocks: Vec<GeneratedBlock>,
    label_counts: HashMap<String, usize>,
}

struct EventRouter<'a> {
    root: &'a Directive,
    components: ComponentList,
    converted: HashMap<&'a str, NextInputs>,
    in_progress: Vec<&'a str>,
    /// The exporters by the line of their directive, so that each has one queue.
    exporters: HashMap<usize, NextInputs>,
}

/// Converts a configuration.
pub(crate) fn convert(
    text: &str,
    includes: ReadFiles<'_>,
) -> Result<(ConversionReport, BlockBody), SyntaxError> {
    let mut files = IncludedFiles::new(text, includes);
    let root =
        reader::read(text, &mut files).map_err(|error| files.locate(error.line, error.message))?;
    let mut router = EventRouter {
        root: &root,
        components: ComponentList::default(),
        converted: HashMap::new(),
        in_progress: Vec::new(),
        exporters: HashMap::new(),
    };
    let sources = root.sections(&["source"]);
    if sources.is_empty() {
        root.report(DiagnosticLevel::Error, "the file has no `<source>`");
    }
    for source in sources {
        let next = router.enter_label(source, source.constant("@label").unwrap_or(ROOT));
        inputs::convert(source, next, &mut router.components);
    }
    router.report_unreached();
    report_own_logs(&root);
    for system in root.sections(&["system"]) {
        system.ignore(
            "log_level workers root_dir process_name suppress_* ignore_* rpc_endpoint enable_* restart_worker_interval emit_error_log_interval",
            "it configures the Fluentd process",
        );
        for log in system.sections(&["log"]) {
            log.skip(
                DiagnosticLevel::Info,
                "`<log>` is ignored: use the `logging` block",
            );
        }
    }
    unused::accept_unknown_parameters(&root);

    let mut report = ConversionReport::default();
    root.collect_diagnostics(&mut report);
    Ok((files.locate_all(report), router.components.into_body()))
}

/// Reports the output that stores Fluentd's own log.
fn report_own_logs(root: &Directive) {
    let receives =
        |it: &&Directive| it.argument.contains("fluent.") || patterns::tag_condition(it).is_none();
    if !root.children.iter().any(|it| it.argument == "@FLUENT_LOG")
        && let Some(output) = root.sections(&["match"]).into_iter().find(receives)
        && !matches!(output.plugin(), "null" | "stdout")
    {
        output.report(DiagnosticLevel::Warning, "this output gets no `fluent.*` events; to store Corten's own log, set `write_to` in the `logging` block");
    }
}

/// The WAL and dead letters replace a `<secondary>` that only saves failed data on the host. One that
/// sends to another backend is a failover.
fn report_secondary(output: &Directive) {
    let Some(secondary) = output.section("secondary") else {
        return;
    };
    if matches!(
        secondary.plugin(),
        "file" | "null" | "secondary_file" | "stdout"
    ) {
        secondary.skip(DiagnosticLevel::Inexact, "`<secondary>` receives no events: they are retried from the WAL, and rejected ones become dead letters; remove the section to accept this");
    } else {
        secondary.skip(DiagnosticLevel::Error, "`<secondary>` is not converted: data is retried until it is delivered; remove the section, or use `otelcol.connector.failover`");
    }
}

/// Whether a label only prints or discards its events.
fn stores_nothing(label: &Directive) -> bool {
    let outputs = label.sections(&["match"]);
    outputs
        .iter()
        .all(|output| matches!(output.plugin(), "null" | "stdout"))
}

impl ComponentList {
    pub(crate) fn into_body(self) -> BlockBody {
        let mut body = BlockBody::default();
        for block in self.blocks.into_iter().rev() {
            body.push(block);
        }
        body
    }

    /// Returns an unused label. Queues and positions are tied to it, so it prefers the stable `@id`.
    fn label(&mut self, directive: &Directive) -> String {
        let name = block_label(directive.constant("@id").unwrap_or(directive.plugin()));
        let unique = self.unique(name.clone());
        let has_state = directive.plugin() == "tail"
            || matches!(directive.name.as_str(), "match" | "store")
                && !matches!(directive.plugin(), "null" | "stdout")
                && !REWRITERS.contains(&directive.plugin());
        if has_state && unique != name {
            directive.report(DiagnosticLevel::Warning, "`corten convert` numbers this component by its order; to keep its queue or offsets when you convert again, use the same `--output` or set `@id`");
        }
        unique
    }

    pub(crate) fn unique(&mut self, name: String) -> String {
        let count = self.label_counts.entry(name.clone()).or_default();
        *count += 1;
        match *count {
            1 => name,
            count => format!("{name}_{count}"),
        }
    }

    pub(crate) fn add(&mut self, component: &str, label: &str, body: BlockBody) -> NextInputs {
        self.blocks
            .push(GeneratedBlock::new(component, label, body));
        let export = if component.starts_with("loki.") {
            "receiver"
        } else {
            "input"
        };
        vec![format!("{component}.{label}.{export}")]
    }

    pub(crate) fn add_before(
        &mut self,
        component: &str,
        label: &str,
        mut body: BlockBody,
        next: &[String],
    ) -> NextInputs {
        body.block("output", build_output(next));
        self.add(component, label, body)
    }

    /// Adds an exporter, and the statements that prepare its events.
    fn add_exporter(
        &mut self,
        component: &str,
        directive: &Directive,
        body: BlockBody,
        group: StatementGroup,
    ) -> NextInputs {
        let label = self.label(directive);
        let exporter = self.add(component, &label, body);
        self.add_statements(&label, &[group], exporter)
    }

    /// Adds a processor that moves attributes to the resource.
    pub(crate) fn add_grouping(
        &mut self,
        label: &str,
        keys: &[&str],
        next: &[String],
    ) -> NextInputs {
        let mut body = BlockBody::default();
        body.set(
            "keys",
            list(&keys.iter().map(|key| quote(key)).collect::<Vec<_>>()),
        );
        self.add_before("otelcol.processor.groupbyattrs", label, body, next)
    }

    /// Sends each event to the first route whose directive matches its tag, or else to `rest`.
    fn add_routes(
        &mut self,
        targets: Vec<(&Directive, NextInputs)>,
        mut rest: NextInputs,
    ) -> NextInputs {
        let mut routes = BlockBody::default();
        for (directive, next) in targets {
            let Some(condition) = patterns::tag_condition(directive) else {
                rest = next;
                continue;
            };
            let mut route = BlockBody::default();
            route.set("context", quote("log"));
            route.set("condition", strings::alloy_expression(&condition));
            route.block("output", build_output(&next));
            routes.block("route", route);
        }
        if routes.is_empty() {
            return rest;
        }
        let label = self.unique("match".to_owned());
        self.add_before("otelcol.connector.routing", &label, routes, &rest)
    }

    /// Adds the processors that run statements and drop the events that they mark.
    pub(crate) fn add_statements(
        &mut self,
        label: &str,
        groups: &[StatementGroup],
        mut next: NextInputs,
    ) -> NextInputs {
        if groups.iter().any(StatementGroup::drops) {
            next = self.add_before(
                "otelcol.processor.filter",
                label,
                statements::drop_marked(),
                &next,
            );
        }
        if let Some(body) = statements::report_unparsed(groups) {
            next = self.add_before(
                "otelcol.processor.filter",
                &format!("{label}_unparsed"),
                body,
                &next,
            );
        }
        match statements::transform_arguments(groups) {
            Some(body) => self.add_before("otelcol.processor.transform", label, body, &next),
            None => next,
        }
    }
}

fn build_output(next: &[String]) -> BlockBody {
    let mut output = BlockBody::default();
    output.set("logs", list(next));
    output
}

/// The number of outputs in a directive that send events back to the start of their label.
fn count_rewriters(directive: &Directive) -> usize {
    match directive.plugin() {
        "copy" => directive
            .sections(&["store"])
            .into_iter()
            .map(count_rewriters)
            .sum(),
        plugin => usize::from(REWRITERS.contains(&plugin) && directive.text("@label").is_none()),
    }
}

impl<'a> EventRouter<'a> {
    /// Converts the directives of a label on its first use.
    fn enter_label(&mut self, from: &Directive, name: &'a str) -> NextInputs {
        if let Some(inputs) = self.converted.get(name) {
            return inputs.clone();
        }

        let scope = self
            .root
            .sections(&["label"])
            .into_iter()
            .find(|it| it.argument == name);
        let Some(scope) = scope.or((name == ROOT).then_some(self.root)) else {
            from.reject("@label", "no `<label>` has this name");
            return Vec::new();
        };
        if self.in_progress.contains(&name) || self.in_progress.len() == LABEL_DEPTH_MAX {
            from.reject("@label", "the labels form a cycle or too long a chain");
            return Vec::new();
        }

        self.in_progress.push(name);
        let mut rules = scope.sections(&["filter", "match"]);
        let catch_all = rules
            .iter()
            .position(|it| it.name == "match" && patterns::tag_condition(it).is_none());
        for rule in rules.split_off(catch_all.map_or(rules.len(), |index| index + 1)) {
            rule.skip(
                DiagnosticLevel::Warning,
                "this directive is ignored: an earlier `<match>` receives all events",
            );
        }

        // The graph cannot have a cycle, so each rewrite of a tag leads to another copy of the rules.
        let mut next = self.rules(&rules, &[]);
        if let Some(first) = rules.iter().find(|rule| count_rewriters(rule) > 0) {
            let count: usize = rules.iter().copied().map(count_rewriters).sum();
            let rewrites = REWRITES_MAX.min(count + 1);
            first.report(DiagnosticLevel::Warning, &format!("an event is dropped if its tag is rewritten more than {rewrites} times in this label; `@label` on the output avoids the limit"));
            for _ in 0..rewrites {
                next = self.rules(&rules, &next);
            }
        }

        self.in_progress.pop();
        self.converted.insert(name, next.clone());
        next
    }

    /// Converts filters and matches. Events with a rewritten tag go to `restart`.
    fn rules(&mut self, rules: &[&'a Directive], restart: &[String]) -> NextInputs {
        let is_alone = |it: &Directive| {
            it.name == "filter"
                && matches!(it.plugin(), "concat" | "stdout" | "kubernetes_metadata")
        };

        let mut next = Vec::new();
        for run in rules
            .chunk_by(|a, b| a.name == b.name && !is_alone(a) && !is_alone(b))
            .rev()
        {
            next = match (run[0].name.as_str(), run[0].plugin()) {
                ("match", _) => {
                    let targets = run
                        .iter()
                        .map(|&it| (it, self.output_plugin(it, restart)))
                        .collect();
                    self.components.add_routes(targets, next)
                }
                (_, "stdout") => {
                    let both = [self.exporter(run[0]), next.clone()].concat();
                    self.components.add_routes(vec![(run[0], both)], next)
                }
                (_, "concat") => concat::convert(run[0], next, &mut self.components),
                (_, "kubernetes_metadata") => {
                    kubernetes::convert(run[0], next, &mut self.components)
                }
                _ => {
                    let groups: Vec<_> = run.iter().copied().map(filters::convert).collect();
                    let label = self.components.label(run[0]);
                    self.components.add_statements(&label, &groups, next)
                }
            };
        }

        next
    }

    fn output_plugin(&mut self, directive: &'a Directive, restart: &[String]) -> NextInputs {
        const QUEUED: &str = "data is queued in the WAL, and retried until the backend accepts it";
        directive.ignore("buffer_* flush_* try_flush_interval queued_chunk_flush_interval retry_limit retry_wait max_retry_wait disable_retry_limit num_threads slow_flush_log_threshold", QUEUED);
        for buffer in directive.sections(&["buffer"]) {
            buffer.skip(
                DiagnosticLevel::Info,
                &format!("only the chunk keys of `<buffer>` apply: {QUEUED}"),
            );
        }
        report_secondary(directive);

        match directive.plugin() {
            "copy" => {
                directive.ignore("copy_mode deep_copy", "each store receives its own copy");
                let mut next = Vec::new();
                for store in directive.sections(&["store"]) {
                    match store.argument.as_str() {
                        "" | "ignore_error" => next.extend(self.output_plugin(store, restart)),
                        _ => store.skip(
                            DiagnosticLevel::Error,
                            "this `<store>` is not converted: use `otelcol.connector.failover`",
                        ),
                    }
                }
                next
            }
            "null" => {
                // Without a rule, the events would be refused or count as lost.
                let mut group = StatementGroup::default();
                group.drop_if("true");
                let label = self.components.label(directive);
                self.components.add_statements(&label, &[group], Vec::new())
            }
            "relabel" => self.enter_label(directive, directive.required("@label")),
            plugin if REWRITERS.contains(&plugin) => {
                let group = match plugin {
                    "grep" => grep_output::convert(directive),
                    "record_reformer" => reformer::convert(directive),
                    _ => retag::convert(directive),
                };
                let next = match directive.constant("@label") {
                    Some(name) => self.enter_label(directive, name),
                    None => restart.to_vec(),
                };
                let label = self.components.label(directive);
                self.components.add_statements(&label, &[group], next)
            }
            _ => self.exporter(directive),
        }
    }

    fn exporter(&mut self, directive: &Directive) -> NextInputs {
        if let Some(inputs) = self.exporters.get(&directive.line) {
            return inputs.clone();
        }

        let inputs = match directive.plugin() {
            "elasticsearch" | "elasticsearch_dynamic" | "opensearch" => {
                elasticsearch::convert(directive, &mut self.components)
            }
            "file" => archives::convert_file(directive, &mut self.components),
            "forward" => forward::convert(directive, &mut self.components),
            "http" => http_output::convert(directive, &mut self.components),
            "influxdb" => influxdb::convert(directive, &mut self.components),
            "kafka2" => kafka::convert(directive, &mut self.components),
            "loki" => loki::convert(directive, &mut self.components),
            "s3" => archives::convert_s3(directive, &mut self.components),
            "splunk_hec" => splunk::convert(directive, &mut self.components),
            "stdout" => {
                directive.skip(
                    DiagnosticLevel::Warning,
                    "`stdout` prints events in the format of `otelcol.exporter.debug`",
                );
                let label = self.components.label(directive);
                let mut body = BlockBody::default();
                body.set("verbosity", quote("normal"));
                self.components.add("otelcol.exporter.debug", &label, body)
            }
            plugin => {
                directive.unsupported(match plugin {
                    "kafka" | "kafka_buffered" | "rdkafka" | "rdkafka2" => "change it to `kafka2`",
                    _ => {
                        "keep it in a Fluentd, and replace it here with a `forward` output to that"
                    }
                });
                Vec::new()
            }
        };

        self.exporters.insert(directive.line, inputs.clone());
        inputs
    }

    fn report_unreached(&self) {
        let mut unreached = self.root.sections(&["label"]);
        unreached.retain(|label| !self.converted.contains_key(label.argument.as_str()));
        if !self.converted.contains_key(ROOT) {
            unreached.extend(self.root.sections(&["filter", "match"]));
        }
        for directive in unreached {
            let (level, message) = match directive.argument.as_str() {
                "@ERROR" if stores_nothing(directive) => (
                    DiagnosticLevel::Warning,
                    "`@ERROR` is ignored: Corten counts and logs failures, but does not print each event",
                ),
                "@ERROR" => (
                    DiagnosticLevel::Error,
                    "`@ERROR` is not converted: unparsable events are dropped, and rejected ones become dead letters",
                ),
                "@FLUENT_LOG" => (
                    DiagnosticLevel::Warning,
                    "`@FLUENT_LOG` is ignored: set `write_to` in the `logging` block",
                ),
                _ => (
                    DiagnosticLevel::Warning,
                    "this directive is ignored: no converted source sends to it",
                ),
            };
            directive.skip(level, message);
        }
    }
}
