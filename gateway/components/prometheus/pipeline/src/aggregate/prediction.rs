//! Shows what the running rules do with a series, without aggregating it.

use std::sync::Arc;

use aggregate::{RuleSet, SplitHistory};
use engine::{batch::Labels, graph::ComponentPort};
use protos::{
    prometheus::{LabelSet, series},
    write,
};

use super::ReloadState;

/// The protobuf field numbers of a request's series, and of a series' samples and histograms.
const SERIES_FIELD: u32 = 1;
const SAMPLE_FIELD: u32 = 2;
const HISTOGRAM_FIELD: u32 = 4;

/// Returns the rules of the component behind `port`, if it aggregates.
pub fn find_running_rules(port: &ComponentPort) -> Option<Arc<RuleSet>> {
    let state = port.find_reload_state::<ReloadState>()?;
    let component = state.running.lock().upgrade()?;
    Some(component.rules.clone())
}

/// Returns the position of the rule that consumes a series, and the labels of its output. Returns
/// `None` if the component behind `port` forwards the series.
pub fn find_consuming_rule(
    port: &ComponentPort,
    tenant: &str,
    labels: &Labels,
    is_native_histogram: bool,
) -> Option<(usize, Labels)> {
    let rules = find_running_rules(port)?;

    let mut message = Vec::new();
    let mut set = LabelSet::from_iter(labels.iter());
    set.encode(&mut message).ok()?;
    let field = if is_native_histogram {
        HISTOGRAM_FIELD
    } else {
        SAMPLE_FIELD
    };
    write::bytes(&mut message, field, &[]);
    let mut request = Vec::new();
    write::bytes(&mut request, SERIES_FIELD, &message);

    let split = rules.split(tenant, &request, 0, &SplitHistory::default())?;
    // Earlier entries belong to rules with `keep_input`.
    let entry = series(&split.entries.body)
        .last()
        .filter(|_| split.passed.is_empty())?;
    Some((rules.position_of(entry)?, entry.labels().iter().collect()))
}
