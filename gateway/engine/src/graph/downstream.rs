//! Finds the components that an output's data reaches. A reload can change them without restarting
//! the source, so results must not be cached.

use std::{
    collections::HashSet,
    sync::{Arc, atomic::Ordering},
};

use super::{ComponentContext, ComponentPort, upstream::live_links};
use crate::{
    batch::{Consumer, MetricUnit, Signal},
    services::Services,
};

type OutputPorts = Arc<[Arc<ComponentPort>]>;

/// Follows outputs to all components that they reach, directly or not.
fn reachable_ports(
    mut outputs: Vec<OutputPorts>,
    outputs_of: impl Fn(&ComponentPort) -> Vec<OutputPorts>,
) -> Vec<Arc<ComponentPort>> {
    let mut visited = HashSet::new();
    let mut found = Vec::new();
    while let Some(ports) = outputs.pop() {
        for port in ports.iter() {
            if visited.insert(Arc::as_ptr(port)) {
                outputs.extend(outputs_of(port));
                found.push(port.clone());
            }
        }
    }
    found
}

impl ComponentPort {
    /// Whether the spans that this component sends can reach a component that counts them.
    pub(crate) fn feeds_span_counter(&self, services: &Services) -> bool {
        let outputs_of = |port: &Self| live_links(&port.span_outputs);
        Arc::strong_count(services.span_counters()) > 1
            && reachable_ports(outputs_of(self), outputs_of)
                .iter()
                .any(|port| port.span_counter.is_some())
    }

    /// Whether this input leads to a destination through no component that assigns tenants.
    pub(super) fn sends_unassigned(&self, signal: Signal) -> bool {
        let assigns = |port: &Self| port.assigns_tenants.load(Ordering::Relaxed);
        let sends = |port: &Self| port.is_destination.load(Ordering::Relaxed) && !assigns(port);
        let outputs_of = |port: &Self| {
            if assigns(port) {
                Vec::new()
            } else {
                live_links(port.outputs_for(signal))
            }
        };
        sends(self)
            || reachable_ports(outputs_of(self), outputs_of)
                .iter()
                .any(|port| sends(port))
    }
}

/// The components that can receive some metrics, directly or not.
#[derive(Debug)]
pub struct MetricConsumers(Vec<Arc<ComponentPort>>);

impl MetricConsumers {
    /// Follows all outputs of a component.
    pub fn of_component(ctx: &ComponentContext) -> Self {
        Self::find(live_links(&ctx.port.downstream))
    }

    pub(super) fn find(outputs: Vec<OutputPorts>) -> Self {
        Self(reachable_ports(outputs, |port| {
            live_links(&port.downstream)
        }))
    }

    /// Whether the metrics are converted to OTLP, or already are OTLP.
    pub fn includes_otlp(&self) -> bool {
        let mut names = self
            .0
            .iter()
            .filter_map(|port| port.id().rsplit('/').next());
        names.any(|name| name.starts_with("otelcol."))
    }

    /// The ID of a component that combines data points, if there is one.
    pub fn find_combiner(&self) -> Option<Arc<str>> {
        let combiner = self
            .0
            .iter()
            .find(|port| port.metric_unit() != MetricUnit::Point);
        combiner.map(|port| port.id().clone())
    }

    /// The data points that the source must keep in one batch.
    pub fn unit(&self) -> MetricUnit {
        match self.0.iter().map(|port| port.metric_unit()).max() {
            Some(MetricUnit::Resource) if self.0.iter().any(|port| port.merges_resources()) => {
                MetricUnit::Batch
            }
            unit => unit.unwrap_or(MetricUnit::Point),
        }
    }
}
