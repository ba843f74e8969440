//! Converts Fluentd configurations.
//!
//! An event is an OTLP log record whose body is the Fluentd record and whose attribute `fluent.tag`
//! is the tag. Parsers and filters become OTTL statements, and `<match>` directives become routes.
//! Reading a parameter marks it as used, and every parameter that is left is reported as an error.

mod directive;
mod elasticsearch;
mod filters;
mod inputs;
mod loki;
mod parsers;
mod patterns;
mod reader;
mod statements;
mod strings;
mod time;
mod transformer;

use std::collections::HashMap;

use self::{directive::Directive, statements::StatementGroup};
use crate::{
    body::{BlockBody, GeneratedBlock, label, list, quote},
    report::{ConversionReport, DiagnosticLevel},
    yaml::SyntaxError,
};

/// The label of the directives outside any `<label>`.
const ROOT: &str = "@ROOT";

/// Limits the recursion through `relabel` outputs.
const LABEL_DEPTH_MAX: usize = 32;

/// The expressions for the inputs of the components that receive an event next.
type NextInputs = Vec<String>;

/// The generated components. They are added from the outputs back to the sources.
#[derive(Default)]
struct ComponentList {
    blocks: Vec<GeneratedBlock>,
    label_counts: HashMap<String, usize>,
}

struct EventRouter<'a> {
    root: &'a Directive,
    components: ComponentList,
    converted: HashMap<&'a str, NextInputs>,
    in_progress: Vec<&'a str>,
}

/// Converts a configuration.
pub(crate) fn convert(text: &str) -> Result<(ConversionReport, BlockBody), SyntaxError> {
    let root = reader::read(text)?;
    let mut router = EventRouter {
        root: &root,
        components: ComponentList::default(),
        converted: HashMap::new(),
        in_progress: Vec::new(),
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
    for system in root.sections(&["system"]) {
        system.ignore(
            "log_level workers root_dir process_name suppress_* ignore_* emit_error_log_interval",
            "it configures the Fluentd process",
        );
        for log in system.sections(&["log"]) {
            log.skip(
                DiagnosticLevel::Info,
                "`<log>` is ignored: use the `logging` block",
            );
        }
    }
    let (mut report, mut body) = (ConversionReport::default(), BlockBody::default());
    root.collect_diagnostics(&mut report);
    for block in router.components.blocks.into_iter().rev() {
        body.push(block);
    }
    Ok((report, body))
}

impl ComponentList {
    /// Returns an unused label. Queues and positions are tied to it, so it prefers the stable `@id`.
    fn label(&mut self, directive: &Directive) -> String {
        let name = label(directive.constant("@id").unwrap_or(directive.plugin()));
        let count = self.label_counts.entry(name.clone()).or_default();
        *count += 1;
        match *count {
            1 => name,
            count => format!("{name}_{count}"),
        }
    }

    fn add(&mut self, component: &str, label: &str, body: BlockBody) -> NextInputs {
        self.blocks
            .push(GeneratedBlock::new(component, label, body));
        let export = if component.starts_with("loki.") {
            "receiver"
        } else {
            "input"
        };
        vec![format!("{component}.{label}.{export}")]
    }

    fn add_before(
        &mut self,
        component: &str,
        label: &str,
        mut body: BlockBody,
        next: &[String],
    ) -> NextInputs {
        body.block("output", output(next));
        self.add(component, label, body)
    }

    /// Adds the processors that run statements and drop the events that they mark.
    fn add_statements(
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
        match statements::transform(groups) {
            Some(body) => self.add_before("otelcol.processor.transform", label, body, &next),
            None => next,
        }
    }
}

fn output(next: &[String]) -> BlockBody {
    let mut output = BlockBody::default();
    output.set("logs", list(next));
    output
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
        let mut next = Vec::new();
        for run in rules.chunk_by(|a, b| a.name == b.name).rev() {
            next = if run[0].name == "match" {
                self.routes(run, next)
            } else {
                let groups: Vec<_> = run.iter().copied().map(filters::convert).collect();
                let label = self.components.label(run[0]);
                self.components.add_statements(&label, &groups, next)
            };
        }
        self.in_progress.pop();
        self.converted.insert(name, next.clone());
        next
    }

    /// Converts consecutive `<match>` directives. Events that match none go to `rest`.
    fn routes(&mut self, matches: &[&'a Directive], mut rest: NextInputs) -> NextInputs {
        let mut routes = BlockBody::default();
        for directive in matches.iter().copied() {
            let next = self.output_plugin(directive);
            let Some(condition) = patterns::tag_condition(directive) else {
                rest = next;
                continue;
            };
            let mut route = BlockBody::default();
            route.set("context", quote("log"));
            route.set("condition", strings::expression(&condition));
            route.block("output", output(&next));
            routes.block("route", route);
        }
        if routes.is_empty() {
            return rest;
        }
        let label = format!("line_{}", matches[0].line);
        self.components
            .add_before("otelcol.connector.routing", &label, routes, &rest)
    }

    fn output_plugin(&mut self, directive: &'a Directive) -> NextInputs {
        const QUEUED: &str = "data is queued in the WAL, and retried until the backend accepts it";
        directive.ignore("buffer_* flush_* retry_limit retry_wait max_retry_wait disable_retry_limit num_threads slow_flush_log_threshold", QUEUED);
        for buffer in directive.sections(&["buffer"]) {
            buffer.skip(
                DiagnosticLevel::Info,
                &format!("`<buffer>` is ignored: {QUEUED}"),
            );
        }
        match directive.plugin() {
            "copy" => {
                directive.ignore("copy_mode deep_copy", "each store receives its own copy");
                let mut next = Vec::new();
                for store in directive.sections(&["store"]) {
                    match store.argument.as_str() {
                        "" | "ignore_error" => next.extend(self.output_plugin(store)),
                        _ => store.skip(
                            DiagnosticLevel::Error,
                            "this `<store>` is not converted: use `otelcol.connector.failover`",
                        ),
                    }
                }
                next
            }
            "elasticsearch" | "opensearch" => {
                elasticsearch::convert(directive, &mut self.components)
            }
            "loki" => loki::convert(directive, &mut self.components),
            "null" => Vec::new(),
            "relabel" => self.enter_label(directive, directive.required("@label")),
            "stdout" => {
                directive.skip(
                    DiagnosticLevel::Warning,
                    "`stdout` prints events in the format of `otelcol.exporter.debug`",
                );
                let (label, mut body) = (self.components.label(directive), BlockBody::default());
                body.set("verbosity", quote("normal"));
                self.components.add("otelcol.exporter.debug", &label, body)
            }
            plugin => {
                directive.unsupported(match plugin {
                    "file" => {
                        "`otelcol.exporter.file` writes OTLP, and names its files differently"
                    }
                    "forward" => "send OTLP to the next hop with `otelcol.exporter.otlp`",
                    "kafka" | "kafka2" | "rdkafka2" => {
                        "add an `otelcol.exporter.kafka` with the `raw` encoding"
                    }
                    "rewrite_tag_filter" => "route by the field with `otelcol.connector.routing`",
                    "s3" => "`otelcol.exporter.awss3` names and formats its objects differently",
                    "splunk_hec" => "add an `otelcol.exporter.splunkhec`",
                    _ => "there is no equivalent component",
                });
                Vec::new()
            }
        }
    }

    fn report_unreached(&self) {
        let mut unreached = self.root.sections(&["label"]);
        unreached.retain(|label| !self.converted.contains_key(label.argument.as_str()));
        if !self.converted.contains_key(ROOT) {
            unreached.extend(self.root.sections(&["filter", "match"]));
        }
        for directive in unreached {
            let (level, message) = match directive.argument.as_str() {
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
