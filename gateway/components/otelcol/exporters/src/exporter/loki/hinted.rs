//! Finds the attributes that a hint names. Clients write both, so each attribute is visited once,
//! however many names and dots the hint has.

use std::cmp::Reverse;

use protos::otlp::common::v1::{AnyValue, KeyValue, any_value::Value};

/// Returns the names that are a key, or a dotted path into nested maps, with their values. If a path
/// is ambiguous, the longest key wins.
pub(super) fn select_attributes(
    attributes: &[KeyValue],
    mut names: Vec<String>,
) -> impl Iterator<Item = (String, &AnyValue)> {
    names.sort_unstable();
    names.dedup();
    let mut paths: Vec<_> = names.into_iter().map(|name| (name, None)).collect();
    resolve_paths(attributes, &mut paths, 0);
    paths
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
}

/// Sets the values of sorted paths whose first `offset` bytes lead to this map.
fn resolve_paths<'a>(
    map: &'a [KeyValue],
    paths: &mut [(String, Option<&'a AnyValue>)],
    offset: usize,
) {
    let mut inner_maps = Vec::new();
    for pair in map {
        let Some(value) = &pair.value else { continue };
        if let Ok(at) = paths.binary_search_by(|(path, _)| path[offset..].cmp(pair.key.as_str())) {
            paths[at].1.get_or_insert(value);
        }
        if let Some(Value::KvlistValue(inner)) = &value.value {
            inner_maps.push((format!("{}.", pair.key), inner));
        }
    }
    inner_maps.sort_by_key(|(prefix, _)| Reverse(prefix.len()));
    for (prefix, inner) in inner_maps {
        let start = paths.partition_point(|(path, _)| path[offset..].cmp(prefix.as_str()).is_lt());
        let rest = &mut paths[start..];
        let count = rest.partition_point(|(path, _)| path[offset..].starts_with(prefix.as_str()));
        if count > 0 {
            resolve_paths(&inner.values, &mut rest[..count], offset + prefix.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use protos::otlp::common::v1::KeyValueList;

    use super::{super::format_plain, *};

    fn typed_attribute(key: &str, value: Value) -> KeyValue {
        KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue { value: Some(value) }),
            ..KeyValue::default()
        }
    }

    #[test]
    fn paths_prefer_the_longest_key_and_may_have_many_dots() {
        let number = |key, value| typed_attribute(key, Value::IntValue(value));
        let map = |key, values| typed_attribute(key, Value::KvlistValue(KeyValueList { values }));
        let all = [
            map(
                "a",
                vec![
                    number("x", 1),
                    map("é", vec![number("c", 2), number("d.e", 3)]),
                ],
            ),
            map("a.é", vec![number("c", 4)]),
            number("a.x", 5),
            number("a.x", 6),
        ];

        let dots = "a.".repeat(1000);
        let names = [
            "a.é.d.e",
            "a.x",
            "",
            "a.é.c",
            "a.x",
            "a.x.y",
            "b",
            dots.as_str(),
        ];
        let found: Vec<_> = select_attributes(&all, names.map(str::to_owned).into())
            .map(|(name, value)| format!("{name}={}", format_plain(Some(value))))
            .collect();
        assert_eq!(found, ["a.x=5", "a.é.c=4", "a.é.d.e=3"]);
    }
}
