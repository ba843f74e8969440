//! The settings of the Collector's Prometheus receivers that apply after the scrape.

use crate::{
    body::BlockBody,
    table::{Converter, FieldMapping, any, boolean, custom, map, text},
    yaml::YamlNode,
};

pub(crate) const FIELDS: &[FieldMapping] = &[
    any("legacy_attributes"),
    boolean("scope_attributes_from_labels"),
    text("scope_name"),
    text("scope_version"),
    boolean("trim_metric_suffixes"),
];

pub(crate) const EXTERNAL_LABELS: FieldMapping = custom("config", convert_external_labels);

fn convert_external_labels(converter: &mut Converter, receiver: &YamlNode, body: &mut BlockBody) {
    if let Some(global) = receiver
        .get("config")
        .and_then(|config| config.get("global"))
    {
        body.append(converter.part(&[map("external_labels")], global));
    }
}
