//! Converts the plugins for metrics, and routes metrics and traces. Filters apply only to logs.

use std::time::Duration;

use super::{
    LabelledPlugin, http, otlp,
    settings::{base_url, duration, is_on, plugin_name, reject_plugin, split_words},
    tags,
};
use crate::{
    body::{BlockBody, GeneratedBlock, list},
    events::label_name,
    fluentd::{ComponentList, directive::Directive, strings::alloy_expression},
    report::DiagnosticLevel,
    table::sorted_object,
    wiring::{DataConsumer, DataModel, PipelineWiring, set_scrape_interval},
};

/// Connects the inputs of metrics and traces to the outputs that match their tags.
pub(super) struct SignalRouter<'a> {
    outputs: &'a [LabelledPlugin<'a>],
    wiring: PipelineWiring,
}

impl<'a> SignalRouter<'a> {
    pub(super) fn new(outputs: &'a [LabelledPlugin<'a>]) -> Self {
        Self {
            outputs,
            wiring: PipelineWiring::default(),
        }
    }

    /// Returns the receivers for an input's data of this model.
    pub(super) fn route(&mut self, input: &LabelledPlugin<'_>, model: DataModel) -> Vec<String> {
        let signal = model.describe();
        let tag = tags::of_signal(input, signal);
        let outputs = self.outputs;
        let mut consumers = Vec::new();
        for output in outputs.iter().filter(|it| tag.may_match(it.settings)) {
            consumers.extend(self.find_consumer(input.settings, output, signal));
        }
        self.wiring.reach(model, &consumers)
    }

    fn find_consumer(
        &mut self,
        input: &Directive,
        output: &LabelledPlugin<'_>,
        signal: &'static str,
    ) -> Option<DataConsumer> {
        let settings = output.settings;
        let (model, component) = match (plugin_name(settings).as_str(), signal) {
            ("opentelemetry", _) => {
                if signal == "metrics" && settings.text("add_label").is_some() {
                    settings.reject("add_label", "use an `otelcol.processor.attributes`");
                }
                (DataModel::Signal(signal), otlp::exporter_name(settings))
            }
            ("prometheus_remote_write", "metrics") => {
                (DataModel::Series, "prometheus.remote_write")
            }
            ("stdout", "metrics") => {
                let body = BlockBody::default();
                self.wiring
                    .sink(GeneratedBlock::new("prometheus.echo", &output.label, body));
                (DataModel::Series, "prometheus.echo")
            }
            ("prometheus_exporter", "metrics") if plugin_name(input) != "fluentbit_metrics" => {
                reject_plugin(
                    settings,
                    "add an `otelcol.receiver.prometheus` and an `otelcol.exporter.prometheus_pull`",
                );
                return None;
            }
            _ => return None,
        };
        Some(DataConsumer::new(model, component, &output.label))
    }

    /// The components that the routes need in addition to the inputs and outputs.
    pub(super) fn into_body(self) -> BlockBody {
        self.wiring.into_body()
    }
}

/// Whether an input produces only metrics.
pub(super) fn is_input(input: &Directive) -> bool {
    matches!(
        plugin_name(input).as_str(),
        "fluentbit_metrics" | "node_exporter_metrics" | "prometheus_scrape"
    )
}

pub(super) fn convert_input(
    input: &LabelledPlugin<'_>,
    router: &mut SignalRouter<'_>,
    components: &mut ComponentList,
) {
    let (settings, label) = (input.settings, &input.label);
    let mut add_exporter = |kind: &str, body: BlockBody| {
        settings.ignore("scrape_on_start", "metrics are collected on each scrape");
        components.add(&format!("prometheus.exporter.{kind}"), label, body);
        format!("prometheus.exporter.{kind}.{label}.targets")
    };
    let (targets, default_seconds, difference) = match plugin_name(settings).as_str() {
        "fluentbit_metrics" => (
            add_exporter("self", BlockBody::default()),
            2,
            "the metrics have different names in Corten; update the dashboards and alerts that use them",
        ),
        "node_exporter_metrics" => (
            add_exporter(
                "unix",
                settings.arguments(&[
                    ("path.procfs", "procfs_path"),
                    ("path.sysfs", "sysfs_path"),
                    ("path.rootfs", "rootfs_path"),
                ]),
            ),
            5,
            "`prometheus.exporter.unix` has other default collectors, and its series get `job` and `instance` labels",
        ),
        _ => (
            list(&[build_target(settings)]),
            10,
            "the generated configuration adds `job` and `instance` labels, and the `up` and `scrape_*` series",
        ),
    };
    settings.report(DiagnosticLevel::Inexact, difference);

    let receivers = router.route(input, DataModel::Series);
    if receivers.is_empty() {
        settings.report(
            DiagnosticLevel::Warning,
            "no converted output for metrics matches this input, so its data is discarded",
        );
    }

    let interval = duration(settings, "scrape_interval");
    let mut body = BlockBody::default();
    body.set("targets", targets);
    set_scrape_interval(
        interval.unwrap_or(Duration::from_secs(default_seconds)),
        None,
        &mut body,
    );
    body.set("forward_to", list(&receivers));
    components.add("prometheus.scrape", label, body);
}

fn build_target(input: &Directive) -> String {
    let host = input.required_text("host");
    let address = match input.text("port") {
        Some(port) => format!("{host}:{port}"),
        None => host.to_owned(),
    };
    let mut labels = vec![("__address__".to_owned(), alloy_expression(&address))];
    if let Some(path) = input.text("metrics_path") {
        if path.contains('?') {
            input.reject(
                "metrics_path",
                "move the query string to `params` of `prometheus.scrape`",
            );
        }
        labels.push(("__metrics_path__".to_owned(), alloy_expression(path)));
    }
    if is_on(input, "tls", false) {
        input.reject(
            "tls",
            "set `scheme` and `tls_config` of `prometheus.scrape`",
        );
    }
    sorted_object(labels)
}

/// Returns the arguments of `prometheus.remote_write`.
pub(super) fn convert_remote_write(output: &Directive) -> BlockBody {
    let mut labels = Vec::new();
    for (_, rule) in output.rules(&["add_label"]) {
        let [name, value] = split_words(rule);
        labels.push((label_name(name), alloy_expression(value)));
    }

    let mut body = BlockBody::default();
    if !labels.is_empty() {
        body.set("external_labels", sorted_object(labels));
    }
    let url = base_url(output, "80") + output.text("uri").unwrap_or_default();
    body.block("endpoint", http::build_endpoint(output, &url));
    body
}
