//! Adds the Collector's defaults that the field tables cannot hold, because Grafana Agent shares
//! the tables and has other defaults.

use super::{feature_gates::FeatureGates, legacy::children, parts};
use crate::{table::Converter, yaml::YamlNode};

pub(super) fn apply(converter: &mut Converter, root: &mut YamlNode, gates: &FeatureGates) {
    for connector in children(root, "connectors") {
        if !matches!(parts(&connector.key).0, "spanmetrics" | "span_metrics")
            || gates.omits_instance_id
        {
            continue;
        }

        let excluded = connector
            .value
            .get("exclude_dimensions")
            .map(|list| converter.list_elements(list));
        if !excluded
            .iter()
            .flatten()
            .any(|name| name.text() == Some("collector.instance.id"))
        {
            connector
                .value
                .set_default("include_collector_instance_id", "true");
        }
    }

    for receiver in children(root, "receivers") {
        if parts(&receiver.key).0 == "zipkin" {
            receiver
                .value
                .set_default("current_attribute_names", "true");
        }
    }
}
