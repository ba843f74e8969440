//! Metrics labelled with a component ID.

use engine::graph::ComponentContext;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
};

/// The `component_id` label.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ComponentLabels {
    component_id: String,
}

impl ComponentLabels {
    /// Returns the labels for this component.
    pub fn new(ctx: &ComponentContext) -> Self {
        Self {
            component_id: ctx.id().to_string(),
        }
    }
}

/// Returns this component's counter in the family `name`.
pub fn counter(ctx: &ComponentContext, name: &'static str, help: &str) -> Counter {
    let family: Family<ComponentLabels, Counter> = ctx.services().metrics().family(name, help);
    family.get_or_create(&ComponentLabels::new(ctx)).clone()
}

/// Returns this component's gauge in the family `name`.
pub fn gauge(ctx: &ComponentContext, name: &'static str, help: &str) -> Gauge {
    let family: Family<ComponentLabels, Gauge> = ctx.services().metrics().family(name, help);
    family.get_or_create(&ComponentLabels::new(ctx)).clone()
}

/// Returns this component's counter of forwarded samples.
pub fn forwarded(ctx: &ComponentContext) -> Counter {
    let help = "Total number of samples sent to downstream components";
    counter(ctx, "prometheus_forwarded_samples", help)
}
