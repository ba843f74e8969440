//! Converts the `filter` processor's lists of metric names to OTTL conditions.

use super::OLD_FILTER;
use crate::{
    body::{BlockBody, quote},
    table::{Converter, FieldMapping, elsewhere, ignored, texts, unsupported},
    yaml::YamlNode,
};

const NAME_LIST: &[FieldMapping] = &[
    elsewhere("match_type"),
    texts("metric_names"),
    ignored("regexp", "it only configures a cache"),
    unsupported("expressions", OLD_FILTER),
    unsupported("resource_attributes", OLD_FILTER),
];

/// Sets `metric` to the conditions under which `include` and `exclude` drop a metric.
pub(super) fn conditions(converter: &mut Converter, metrics: &YamlNode, body: &mut BlockBody) {
    let mut conditions = Vec::new();
    for key in ["include", "exclude"] {
        let Some(list) = metrics.get(key) else {
            continue;
        };
        converter.convert(NAME_LIST, list);
        let is_regexp = list.text_of("match_type") == "regexp";
        if !is_regexp {
            converter.require(list, "match_type", "strict", "use `strict` or `regexp`");
        }
        let names = list
            .get("metric_names")
            .map(YamlNode::elements)
            .unwrap_or_default();
        let tests: Vec<String> = names
            .iter()
            .filter_map(YamlNode::text)
            .map(quote)
            .map(|name| {
                if is_regexp {
                    format!("IsMatch(name, {name})")
                } else {
                    format!("name == {name}")
                }
            })
            .collect();
        if key == "exclude" {
            conditions.extend(tests);
        } else if !tests.is_empty() {
            conditions.push(format!("not ({})", tests.join(" or ")));
        }
    }
    if !conditions.is_empty() {
        let nodes: Vec<_> = conditions
            .iter()
            .map(|text| YamlNode::of(metrics.line, text))
            .collect();
        body.set("metric", converter.ottl(&nodes));
    }
}
