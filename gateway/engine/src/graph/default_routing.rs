//! Finds out which signals a component without a `clustering` block needs to route, from the
//! components after it. The [members](crate::cluster::DefaultRoute) then compare their results.

mod identity;

use std::collections::HashSet;

use syntax::{Value, ast::Body};

pub use self::identity::CONVERTED_HEADER;
use self::identity::IdentityCheck;
use super::{connections::Connections, plan::PlannedNode, references::is_routing_connector};
use crate::{
    batch::Signal,
    cluster::{RouteNeed, RoutePlan},
};

const SAMPLER: &str = "otelcol.processor.tail_sampling";
const AGGREGATOR: &str = "prometheus.aggregate";

/// The components that route without a `clustering` block, and the signals that they can route.
const ROUTERS: [(&str, &[Signal]); 9] = {
    use Signal::{Logs, Metrics, Traces};
    [
        ("loki.source.api", &[Logs]),
        (SAMPLER, &[Traces]),
        ("otelcol.receiver.datadog", &[Metrics, Logs, Traces]),
        ("otelcol.receiver.influxdb", &[Metrics]),
        ("otelcol.receiver.otlp", &[Metrics, Logs, Traces]),
        ("otelcol.receiver.prometheus_remote_write", &[Metrics]),
        ("otelcol.receiver.splunkhec", &[Metrics, Logs]),
        (AGGREGATOR, &[Metrics]),
        ("prometheus.receive_http", &[Metrics]),
    ]
};

/// The processors that need all data points of a series.
const SERIES_PROCESSORS: [&str; 4] = [
    "otelcol.processor.cumulativetodelta",
    "otelcol.processor.deltatocumulative",
    "otelcol.processor.interval",
    "otelcol.processor.metric_start_time",
];

/// The destinations whose backends accept any order without `accepts_out_of_order`.
const UNORDERED_DESTINATIONS: [&str; 12] = [
    "loki.echo",
    "otelcol.exporter.awss3",
    "otelcol.exporter.clickhouse",
    "otelcol.exporter.debug",
    "otelcol.exporter.elasticsearch",
    "otelcol.exporter.file",
    "otelcol.exporter.influxdb",
    "otelcol.exporter.logfile",
    "otelcol.exporter.opensearch",
    "otelcol.exporter.s3logs",
    "otelcol.exporter.splunkhec",
    "prometheus.echo",
];

/// A component that a signal reaches.
#[derive(Clone, Copy)]
struct LaterComponent<'a> {
    node: &'a PlannedNode,
    /// False behind a component that derives other data, or that brings traces together itself.
    depends_on_routing: bool,
}

struct RoutePlanner<'a> {
    connections: &'a Connections<'a>,
    identity: IdentityCheck<'a>,
}

/// Returns a plan for each signal of each component that can route.
pub(super) fn plan_routes<'a>(
    nodes: &[&'a PlannedNode],
    connections: &'a Connections<'a>,
) -> Vec<RoutePlan> {
    let mut planner = RoutePlanner {
        connections,
        identity: IdentityCheck::new(nodes, connections),
    };
    let mut plans = Vec::new();
    for &node in nodes {
        let router = ROUTERS.iter().find(|(name, _)| *name == type_name(node));
        for &signal in router.into_iter().flat_map(|(_, signals)| *signals) {
            let later = planner.later_components(node, signal);
            if !later.is_empty() {
                plans.push(RoutePlan {
                    component: node.id.clone(),
                    signal,
                    need: planner.need(node, signal, &later),
                });
            }
        }
    }
    plans
}

impl<'a> RoutePlanner<'a> {
    fn need(
        &mut self,
        node: &PlannedNode,
        signal: Signal,
        later: &[LaterComponent<'a>],
    ) -> RouteNeed {
        if let Some(need) = self.configured_need(node, signal) {
            return need;
        }

        let mut values = Vec::new();
        let mut digest = 0_u64;
        for component in later {
            match self.identity.local_values(component.node) {
                Ok(found) => {
                    values.extend_from_slice(&found.values);
                    digest = digest.wrapping_add(found.digest);
                }
                Err(reason) => return RouteNeed::NodeSpecific(reason.clone()),
            }
        }

        let mut dependents = later.iter().filter(|it| it.depends_on_routing);
        if type_name(node) == SAMPLER || dependents.any(|it| self.needs_routing(it.node, signal)) {
            return RouteNeed::ByDefault { values, digest };
        }
        let reason = match signal {
            Signal::Traces => "no later component needs whole traces from it",
            _ => "all destinations accept any order, and no stateful component needs routing",
        };
        RouteNeed::Unneeded(reason.to_owned())
    }

    /// Returns `None` if the default applies.
    fn configured_need(&self, node: &PlannedNode, signal: Signal) -> Option<RouteNeed> {
        let Some(block) = child_bodies(&node.block.body, "clustering").next() else {
            return (type_name(node) == AGGREGATOR).then_some(RouteNeed::Always);
        };
        let key = format!("{signal}_by");
        Some(if !self.is_true(node, block, "enabled") {
            RouteNeed::Unneeded("its clustering block has enabled = false".to_owned())
        } else if self.connections.argument(node, block, &key) == Some(Value::from("none")) {
            RouteNeed::Unneeded(format!("its clustering block has {key} = \"none\""))
        } else {
            RouteNeed::Always
        })
    }

    fn later_components(&self, start: &'a PlannedNode, signal: Signal) -> Vec<LaterComponent<'a>> {
        let mut found = Vec::new();
        let mut visited = HashSet::new();
        let mut pending = vec![(start, signal, true)];
        while let Some((node, signal, depends_on_routing)) = pending.pop() {
            let name = type_name(node);
            let derives = name.starts_with("otelcol.connector.") && !is_routing_connector(name);
            let joins_traces = name == SAMPLER && !self.is_disabled(node);
            let depends_on_routing = depends_on_routing && !derives && !joins_traces;

            for output in self.connections.outputs(node) {
                let sent = output.signal.map_or(signal, Signal::from);
                if sent != signal && !derives {
                    continue;
                }
                for &target in &output.targets {
                    if visited.insert((&target.id, sent, depends_on_routing)) {
                        pending.push((target, sent, depends_on_routing));
                        found.push(LaterComponent {
                            node: target,
                            depends_on_routing,
                        });
                    }
                }
            }
        }
        found
    }

    /// Whether a component needs each series, stream or trace on one node.
    fn needs_routing(&self, node: &PlannedNode, signal: Signal) -> bool {
        let body = &node.block.body;
        match (signal, type_name(node)) {
            (Signal::Traces, SAMPLER) | (Signal::Metrics, AGGREGATOR) => self.is_disabled(node),
            (Signal::Traces, name) => name == "otelcol.connector.servicegraph",
            (Signal::Metrics, name) if SERIES_PROCESSORS.contains(&name) => true,
            (_, "loki.process") => has_nested_block(body, "stage.multiline"),
            (_, "loki.write" | "prometheus.remote_write") => child_bodies(body, "endpoint")
                .any(|endpoint| !self.is_true(node, endpoint, "accepts_out_of_order")),
            (_, name) => {
                is_destination(node)
                    && !UNORDERED_DESTINATIONS.contains(&name)
                    && !self.has_unordered_queue(node, body)
            }
        }
    }

    fn has_unordered_queue(&self, node: &PlannedNode, body: &Body) -> bool {
        self.is_true(node, body, "accepts_out_of_order")
            || body
                .blocks()
                .any(|block| self.has_unordered_queue(node, &block.body))
    }

    fn is_disabled(&self, node: &PlannedNode) -> bool {
        child_bodies(&node.block.body, "clustering").any(|it| !self.is_true(node, it, "enabled"))
    }

    fn is_true(&self, node: &PlannedNode, body: &Body, name: &str) -> bool {
        self.connections.argument(node, body, name) == Some(Value::Bool(true))
    }
}

fn type_name(node: &PlannedNode) -> &'static str {
    node.definition().map_or("", |definition| definition.name)
}

/// Whether a component that receives data has no outputs.
fn is_destination(node: &PlannedNode) -> bool {
    let name = type_name(node);
    let has_outputs = node.definition().is_some_and(|definition| {
        let arguments = (definition.arguments)();
        arguments.field("forward_to").is_some() || arguments.field("output").is_some()
    });
    !has_outputs && !name.starts_with("otelcol.connector.")
}

fn child_bodies<'b>(body: &'b Body, name: &'b str) -> impl Iterator<Item = &'b Body> {
    let blocks = body.blocks();
    let named = blocks.filter(move |block| block.name.dotted() == name);
    named.map(|block| &block.body)
}

fn has_nested_block(body: &Body, name: &str) -> bool {
    body.blocks()
        .any(|block| block.name.dotted() == name || has_nested_block(&block.body, name))
}
