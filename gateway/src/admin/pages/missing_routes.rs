//! Reads the outputs and the rules of the running components, for the "Why missing?" page.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use prometheus_pipeline::MetricsReceiver;
use pyroscope::ProfilesReceiver;
use support::receivers::loki::LogsReceiver;
use syntax::{FromValue, Value, status::EvaluatedStatement};
use ui::DisplayStatement;

use super::value::display_statements;
use crate::{
    admin::{details, redact},
    app::App,
    batch::Signal,
    graph::{ComponentPort, ConsumerHandle, NodeDetail},
    relabel::{RelabelRule, RelabelRules, RuleSettings},
};

const WRITE_RULE: &str = "write_relabel_config";

/// The components that receive data, by ID.
pub(super) struct DataRoutes(BTreeMap<Arc<str>, ComponentRoute>);

pub(super) struct ComponentRoute {
    /// The IDs of its consumers, each with the only signal that it gets.
    outputs: Vec<(Option<Signal>, Arc<str>)>,
    pub(super) step: RouteStep,
    /// Its `rule` blocks.
    pub(super) rule_texts: Vec<DisplayStatement>,
}

/// What a component does with the labels of its input.
pub(super) enum RouteStep {
    Relabel(RelabelRules),
    Aggregate(Arc<ComponentPort>),
    /// The result depends on more than the labels.
    Unpredictable,
    Destination {
        external_labels: BTreeMap<String, String>,
        endpoints: Vec<EndpointRoute>,
    },
}

#[derive(Default)]
pub(super) struct EndpointRoute {
    /// Empty if it is the only endpoint of its component.
    pub(super) name: String,
    pub(super) rules: RelabelRules,
    pub(super) rule_texts: Vec<DisplayStatement>,
}

impl DataRoutes {
    pub(super) async fn read(app: &App) -> Self {
        let mut routes = BTreeMap::new();
        for view in app.components_with_input().await {
            let id = view.id.clone();
            let port = app.port(&id).await;
            let detail = app.graph_of(&id).detail_of(view).await;
            if let Some((detail, port)) = detail.zip(port) {
                routes.insert(id, ComponentRoute::new(detail, port));
            }
        }
        Self(routes)
    }

    pub(super) fn get(&self, id: &str) -> Option<&ComponentRoute> {
        self.0.get(id)
    }

    /// The destinations that a signal can reach from a component, each with the index of an endpoint.
    pub(super) fn endpoints_after<'a>(
        &'a self,
        id: &'a str,
        signal: Signal,
    ) -> Vec<(&'a str, usize)> {
        let mut found = Vec::new();
        let mut visited = BTreeSet::new();
        let mut pending = vec![id];
        while let Some(id) = pending.pop() {
            let Some(route) = self.get(id).filter(|_| visited.insert(id)) else {
                continue;
            };
            pending.extend(route.consumers(signal));
            found.extend((0..route.endpoints().len()).map(|index| (id, index)));
        }
        found
    }
}

impl ComponentRoute {
    fn new(mut detail: NodeDetail, port: Arc<ComponentPort>) -> Self {
        let arguments = detail.arguments.clone();
        let rules = details::attribute(&detail.exports, "rules").map(RelabelRules::from_value);
        details::truncate_and_redact(&mut detail, 0);
        let mut outputs = Vec::new();
        collect_outputs(&arguments, &mut outputs);

        let step = match (detail.view.name.as_str(), rules) {
            ("prometheus.relabel" | "loki.relabel" | "pyroscope.relabel", Some(Ok(rules))) => {
                RouteStep::Relabel(rules)
            }
            ("prometheus.aggregate", _) => RouteStep::Aggregate(port),
            ("prometheus.remote_write" | "loki.write", _) => {
                match read_endpoints(&arguments, &detail.arguments) {
                    Some(endpoints) => RouteStep::Destination {
                        external_labels: read_attribute(&arguments, "external_labels")
                            .unwrap_or_default(),
                        endpoints,
                    },
                    None => RouteStep::Unpredictable,
                }
            }
            (name, _) if !outputs.is_empty() || can_forward(name) => RouteStep::Unpredictable,
            _ => RouteStep::Destination {
                external_labels: BTreeMap::new(),
                endpoints: vec![EndpointRoute::default()],
            },
        };
        Self {
            outputs,
            step,
            rule_texts: display_blocks(&detail.arguments, "rule"),
        }
    }

    /// The IDs of the components to which it sends a signal.
    pub(super) fn consumers(&self, signal: Signal) -> impl Iterator<Item = &str> {
        let outputs = self.outputs.iter();
        outputs
            .filter(move |(only, _)| only.is_none_or(|only| only == signal))
            .map(|(_, id)| &**id)
    }

    /// Its endpoints, if it is a destination.
    pub(super) fn endpoints(&self) -> &[EndpointRoute] {
        match &self.step {
            RouteStep::Destination { endpoints, .. } => endpoints,
            _ => &[],
        }
    }
}

/// A processor whose outputs are empty is no destination.
fn can_forward(name: &str) -> bool {
    let arguments = App::definition(name).map(|definition| (definition.arguments)());
    arguments.is_some_and(|it| it.field("forward_to").or(it.field("output")).is_some())
}

/// Finds the inputs in a body. Their values name the real consumer, even through modules.
fn collect_outputs(body: &[EvaluatedStatement], outputs: &mut Vec<(Option<Signal>, Arc<str>)>) {
    for statement in body {
        match statement {
            EvaluatedStatement::Block { body, .. } => collect_outputs(body, outputs),
            EvaluatedStatement::Attribute(name, Value::Array(values)) => {
                let signal = match name.as_str() {
                    "other_logs_to" | "overflow_to" => Some(Signal::Logs),
                    name => name.parse().ok(),
                };
                outputs.extend(values.iter().map_while(input_id).map(|id| (signal, id)));
            }
            EvaluatedStatement::Attribute(..) => {}
        }
    }
}

fn input_id(value: &Value) -> Option<Arc<str>> {
    let Value::Capsule(capsule) = value else {
        return None;
    };
    let port = capsule
        .downcast_ref::<ConsumerHandle>()
        .map(|it| &it.0)
        .or_else(|| capsule.downcast_ref::<MetricsReceiver>().map(|it| &it.0))
        .or_else(|| capsule.downcast_ref::<LogsReceiver>().map(|it| &it.0))
        .or_else(|| capsule.downcast_ref::<ProfilesReceiver>().map(|it| &it.0))?;
    Some(port.id().clone())
}

/// `redacted` is a copy of `arguments` that may be shown.
fn read_endpoints(
    arguments: &[EvaluatedStatement],
    redacted: &[EvaluatedStatement],
) -> Option<Vec<EndpointRoute>> {
    let has_several = blocks(arguments, "endpoint").nth(1).is_some();
    let endpoints = blocks(arguments, "endpoint").zip(blocks(redacted, "endpoint"));
    let endpoints = endpoints.enumerate().map(|(index, (body, redacted))| {
        let rules: Option<Vec<_>> = blocks(body, WRITE_RULE).map(compile_rule).collect();
        let mut name = String::new();
        if has_several {
            let shown: String = read_attribute(redacted, "name")
                .or_else(|| read_attribute(redacted, "url"))
                .unwrap_or_default();
            name = format!("endpoint {} ({})", index + 1, redact::text(&shown));
        }
        Some(EndpointRoute {
            name,
            rules: RelabelRules::new(rules?),
            rule_texts: display_blocks(redacted, WRITE_RULE),
        })
    });
    endpoints.collect()
}

fn compile_rule(body: &[EvaluatedStatement]) -> Option<RelabelRule> {
    let default = RuleSettings::default();
    let settings = RuleSettings {
        action: read_attribute(body, "action").unwrap_or(default.action),
        source_labels: read_attribute(body, "source_labels").unwrap_or(default.source_labels),
        separator: read_attribute(body, "separator").unwrap_or(default.separator),
        regex: read_attribute(body, "regex").unwrap_or(default.regex),
        modulus: read_attribute(body, "modulus").unwrap_or(default.modulus),
        target_label: read_attribute(body, "target_label").unwrap_or(default.target_label),
        replacement: read_attribute(body, "replacement").unwrap_or(default.replacement),
    };
    RelabelRule::new(settings).ok()
}

fn read_attribute<T: FromValue>(body: &[EvaluatedStatement], name: &str) -> Option<T> {
    T::from_value(details::attribute(body, name)?).ok()
}

/// The bodies of the blocks with this name.
fn blocks<'a>(
    body: &'a [EvaluatedStatement],
    wanted: &'a str,
) -> impl Iterator<Item = &'a [EvaluatedStatement]> {
    body.iter().filter_map(move |statement| match statement {
        EvaluatedStatement::Block { name, body, .. } if name == wanted => Some(body.as_slice()),
        _ => None,
    })
}

fn display_blocks(body: &[EvaluatedStatement], wanted: &str) -> Vec<DisplayStatement> {
    let mut shown = display_statements(body);
    shown.retain(|it| matches!(it, DisplayStatement::Block { name, .. } if name == wanted));
    shown
}
