//! Detects whether sharing processors between pipelines would create a cycle.

use std::collections::HashMap;

use super::CollectorPipeline;
use crate::yaml::YamlNode;

/// A processor with its place, or a connector, which has none.
type Instance<'a> = (Option<&'a str>, &'a str);

/// Whether the instances have no topological order.
pub(super) fn has_cycle(pipelines: &[CollectorPipeline], connectors: &YamlNode) -> bool {
    let mut consumers: HashMap<Instance<'_>, Vec<Instance<'_>>> = HashMap::new();
    for pipeline in pipelines {
        let mut stages = vec![connectors_in(&pipeline.receivers, connectors)];
        let processor_scope = Some(pipeline.processor_scope.as_str());
        stages.extend(
            pipeline
                .processors
                .iter()
                .map(|id| vec![(processor_scope, id.as_str())]),
        );
        stages.push(connectors_in(&pipeline.exporters, connectors));

        for pair in stages.windows(2) {
            for source in &pair[0] {
                consumers
                    .entry(*source)
                    .or_default()
                    .extend_from_slice(&pair[1]);
            }
        }
    }

    let mut inputs: HashMap<Instance<'_>, usize> = HashMap::new();
    for consumer in consumers.values().flatten() {
        *inputs.entry(*consumer).or_default() += 1;
    }

    let mut ready: Vec<_> = consumers
        .keys()
        .copied()
        .filter(|it| !inputs.contains_key(it))
        .collect();
    while let Some(source) = ready.pop() {
        for consumer in consumers.remove(&source).unwrap_or_default() {
            let remaining = inputs.entry(consumer).or_default();
            *remaining -= 1;
            if *remaining == 0 {
                ready.push(consumer);
            }
        }
    }

    !consumers.is_empty()
}

fn connectors_in<'a>(ids: &'a [String], connectors: &YamlNode) -> Vec<Instance<'a>> {
    let found = ids.iter().filter(|id| connectors.entry(id).is_some());
    found.map(|id| (None, id.as_str())).collect()
}
