//! Converts the `metricstransform` processor.

use crate::table::{FieldMapping, blocks, map, number, text, texts};

pub(super) const FIELDS: &[FieldMapping] = &[blocks("transforms", TRANSFORM).named("transform")];

const TRANSFORM: &[FieldMapping] = &[
    text("include"),
    text("metric_name").named("include"),
    text("match_type").default("strict"),
    map("experimental_match_labels"),
    text("action"),
    text("new_name"),
    map("group_resource_labels"),
    text("aggregation_type").default("sum"),
    text("submatch_case"),
    blocks("operations", OPERATION).named("operation"),
];

const OPERATION: &[FieldMapping] = &[
    text("action"),
    text("label"),
    text("new_label"),
    text("new_value"),
    text("label_value"),
    texts("label_set"),
    texts("aggregated_values"),
    text("aggregation_type").default("sum"),
    number("experimental_scale"),
    blocks(
        "value_actions",
        &[text("value").required(), text("new_value").required()],
    )
    .named("value_action"),
];
