//! Reads Filebeat's settings, in which `a.b: 1` means `a: {b: 1}`.

use std::collections::HashMap;

use crate::{
    scalar,
    table::Converter,
    yaml::{self, MapEntry, NodeContent, SyntaxError, YamlNode},
};

/// Maximum nesting depth after dotted keys are expanded.
const NESTING_MAX: usize = 100;

pub(crate) fn read(text: &str) -> Result<YamlNode, SyntaxError> {
    let mut root = yaml::read_with_variables(text)?;
    expand_dotted_keys(&mut root, 0)?;
    Ok(root)
}

/// Reads settings from outside the source file. Their diagnostics refer to its `line`.
pub(super) fn read_at_line(text: &str, line: usize) -> Result<YamlNode, SyntaxError> {
    fn relocate(node: &mut YamlNode, line: usize) {
        node.line = line;
        match &mut node.content {
            NodeContent::Scalar { .. } => {}
            NodeContent::List(list) => list.iter_mut().for_each(|inner| relocate(inner, line)),
            NodeContent::Map(entries) => {
                for entry in entries {
                    entry.line = line;
                    relocate(&mut entry.value, line);
                }
            }
        }
    }
    let mut root = read(text)?;
    relocate(&mut root, line);
    Ok(root)
}

/// Sets a key to one string or a list of strings.
pub(super) fn set_strings(map: &mut YamlNode, key: &str, texts: &[impl AsRef<str>]) {
    let line = map.get(key).map_or(map.line, |old| old.line);
    let mut list: Vec<_> = texts
        .iter()
        .map(|text| YamlNode::string(line, text.as_ref()))
        .collect();
    let value = match list.len() {
        1 => list.remove(0),
        _ => YamlNode {
            line,
            content: NodeContent::List(list),
        },
    };
    map.remove(key);
    map.inherit(MapEntry::new(key.to_owned(), line, value));
}

fn expand_dotted_keys(node: &mut YamlNode, depth: usize) -> Result<(), SyntaxError> {
    if depth > NESTING_MAX {
        return Err(SyntaxError::new(
            node.line,
            format!("settings are nested too deeply (limit: {NESTING_MAX} levels)"),
        ));
    }
    match &mut node.content {
        NodeContent::Scalar { .. } => Ok(()),
        NodeContent::List(list) => list
            .iter_mut()
            .try_for_each(|inner| expand_dotted_keys(inner, depth + 1)),
        NodeContent::Map(entries) => {
            *entries = group_by_prefix(std::mem::take(entries))?;
            entries
                .iter_mut()
                .try_for_each(|entry| expand_dotted_keys(&mut entry.value, depth + 1))
        }
    }
}

/// Splits each key at its first dot, and merges the maps of equal keys.
fn group_by_prefix(entries: Vec<MapEntry>) -> Result<Vec<MapEntry>, SyntaxError> {
    let mut groups = Vec::<MapEntry>::new();
    let mut indexes = HashMap::new();

    for MapEntry {
        key, line, value, ..
    } in entries
    {
        let (key, value) = match key.split_once('.') {
            Some((first, rest)) => (
                first.to_owned(),
                YamlNode::map(line, [(rest.to_owned(), Some(value))]),
            ),
            None => (key, value),
        };

        let index = *indexes.entry(key.clone()).or_insert(groups.len());
        match groups.get_mut(index) {
            None => groups.push(MapEntry::new(key, line, value)),
            Some(_) if value.is_null() => {}
            Some(group) if group.value.is_null() => group.value = value,
            Some(group) => match (&mut group.value.content, value.content) {
                (NodeContent::Map(old), NodeContent::Map(new)) => old.extend(new),
                _ => {
                    return Err(SyntaxError::new(
                        line,
                        format!(
                            "duplicate key `{key}`, first defined on line {}",
                            group.line
                        ),
                    ));
                }
            },
        }
    }

    Ok(groups)
}

/// Returns the setting at a dotted path.
pub(super) fn setting_at<'a>(map: &'a YamlNode, path: &str) -> Option<&'a YamlNode> {
    path.split('.').try_fold(map, |map, key| map.get(key))
}

/// Returns a setting for which an empty string means the default.
pub(super) fn non_empty<'a>(map: &'a YamlNode, key: &str) -> Option<&'a YamlNode> {
    map.get(key).filter(|value| value.text() != Some(""))
}

pub(super) fn list_at<'a>(map: &'a YamlNode, path: &str) -> &'a [YamlNode] {
    setting_at(map, path)
        .map(YamlNode::elements)
        .unwrap_or_default()
}

/// Reads a boolean that the conversion depends on.
pub(super) fn read_flag(
    converter: &mut Converter,
    map: &YamlNode,
    key: &str,
    default: bool,
) -> bool {
    let Some(value) = map.get(key) else {
        return default;
    };
    value
        .text()
        .and_then(scalar::parse_boolean)
        .unwrap_or_else(|| {
            converter.report.error(
                value.line,
                format!("the value of `{key}` must be `true` or `false`"),
            );
            default
        })
}

/// Converts a duration, in which a bare number means seconds.
pub(super) fn read_duration(
    converter: &mut Converter,
    map: &YamlNode,
    key: &str,
) -> Option<String> {
    let line = map.get(key)?.line;
    let text = map.text_of(key);
    let unit = if scalar::normalize_number(text).is_some() {
        "s"
    } else {
        ""
    };
    let duration = scalar::normalize_duration(&format!("{text}{unit}"));
    if duration.is_none() {
        converter.report.error(
            line,
            format!("the value of `{key}` must be a duration, such as `30s`"),
        );
    }
    duration
}

/// Reports references to other settings, and variables with an error message or a nested default.
pub(super) fn check_references(converter: &mut Converter, node: &YamlNode) {
    match &node.content {
        NodeContent::List(list) => list
            .iter()
            .for_each(|inner| check_references(converter, inner)),
        NodeContent::Map(entries) => entries
            .iter()
            .for_each(|entry| check_references(converter, &entry.value)),
        NodeContent::Scalar { text, .. } => {
            let is_variable = |rest: &str| {
                rest.split_once('}').is_some_and(|(reference, _)| {
                    let (name, default) = reference.split_once(':').unwrap_or((reference, ""));
                    !name.contains(['.', '-']) && !default.starts_with(['?', '+'])
                })
            };
            if !text.split("${").skip(1).all(is_variable) {
                let message =
                    "only `${NAME}` and `${NAME:default}` are converted; substitute this reference";
                converter.report.error(node.line, message);
            }
        }
    }
}
