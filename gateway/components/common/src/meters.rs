//! What components count, each under its own id.

use engine::graph::ComponentContext;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
};

/// Whose metric it is.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Labels {
    component_id: String,
}

impl Labels {
    /// Those of the component that stands here.
    pub fn of(ctx: &ComponentContext) -> Self {
        Self {
            component_id: ctx.id().to_string(),
        }
    }
}

/// The counter of that name for the component that stands here.
pub fn counter(ctx: &ComponentContext, name: &'static str, help: &str) -> Counter {
    let family: Family<Labels, Counter> = ctx.services().metrics().family(name, help);
    family.get_or_create(&Labels::of(ctx)).clone()
}

/// The gauge of that name for the component that stands here.
pub fn gauge(ctx: &ComponentContext, name: &'static str, help: &str) -> Gauge {
    let family: Family<Labels, Gauge> = ctx.services().metrics().family(name, help);
    family.get_or_create(&Labels::of(ctx)).clone()
}

/// Samples that the component that stands here handed on.
pub fn forwarded(ctx: &ComponentContext) -> Counter {
    let help = "Samples that were handed on";
    counter(ctx, "prometheus_forwarded_samples", help)
}
