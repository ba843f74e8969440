//! Parses Fluent Bit's classic format into the same tree as its YAML format.

use crate::yaml::{MapEntry, NodeContent, SyntaxError, YamlNode};

/// The classic sections and their paths in the YAML format.
const SECTIONS: &[(&str, &str, &str)] = &[
    ("custom", "", "customs"),
    ("filter", "pipeline", "filters"),
    ("input", "pipeline", "inputs"),
    ("multiline_parser", "", "multiline_parsers"),
    ("output", "pipeline", "outputs"),
    ("parser", "", "parsers"),
    ("plugins", "", "plugins"),
    ("service", "", "service"),
    ("stream_task", "", "stream_processor"),
];

/// Whether the text is in the classic format, which starts with a section or a command.
pub(crate) fn is_classic_format(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    first.is_some_and(|line| line.starts_with(['[', '@']))
}

/// Parses a file. Commands such as `@INCLUDE` become top-level keys.
pub(crate) fn read(text: &str) -> Result<YamlNode, SyntaxError> {
    let mut root = YamlNode::empty(1);
    let mut section: Option<(&(&str, &str, &str), YamlNode)> = None;

    for (at, raw_line) in text.lines().enumerate() {
        let number = at + 1;
        let line = raw_line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        if let Some(command) = line.strip_prefix('@') {
            let (name, value) = split_name_and_value(command);
            push_setting(
                &mut root,
                number,
                &format!("@{}", name.to_lowercase()),
                value,
            );
        } else if let Some(name) = line
            .strip_prefix('[')
            .and_then(|line| line.strip_suffix(']'))
        {
            insert_section(&mut root, section.take());
            let name = name.trim().to_lowercase();
            let known = SECTIONS.iter().find(|(known, ..)| *known == name);
            let known = known.ok_or_else(|| {
                SyntaxError::new(
                    number,
                    "unknown section name in the \
                Fluent Bit configuration",
                )
            })?;
            section = Some((known, YamlNode::empty(number)));
        } else {
            let Some((_, settings)) = &mut section else {
                return Err(SyntaxError::new(
                    number,
                    "expected a section such as `[INPUT]`",
                ));
            };
            let (name, value) = split_name_and_value(line);
            push_setting(settings, number, &name.to_lowercase(), value);
        }
    }

    insert_section(&mut root, section);
    Ok(root)
}

pub(super) fn split_name_and_value(line: &str) -> (&str, &str) {
    let (name, value) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    (name, value.trim())
}

fn build_scalar(line: usize, text: &str) -> YamlNode {
    let text = text.to_owned();
    let plain = true;
    let content = NodeContent::Scalar { text, plain };
    YamlNode { line, content }
}

/// Adds a key. A repeated key becomes a list.
fn push_setting(map: &mut YamlNode, line: usize, key: &str, value: &str) {
    let value = build_scalar(line, value);
    let NodeContent::Map(entries) = &mut map.content else {
        return;
    };
    match entries.iter_mut().find(|entry| entry.key == key) {
        Some(entry) => match &mut entry.value.content {
            NodeContent::List(values) => values.push(value),
            _ => {
                let first = std::mem::take(&mut entry.value);
                entry.value.line = first.line;
                entry.value.content = NodeContent::List(vec![first, value]);
            }
        },
        None => {
            let key = key.to_owned();
            entries.push(MapEntry::new(key, line, value));
        }
    }
}

/// Inserts a section at its YAML path.
fn insert_section(root: &mut YamlNode, section: Option<(&(&str, &str, &str), YamlNode)>) {
    let Some(((name, parent, key), settings)) = section else {
        return;
    };

    let line = settings.line;
    let map = match *parent {
        "" => root,
        parent => {
            let key = parent.to_owned();
            let value = YamlNode::empty(line);
            root.inherit(MapEntry::new(key, line, value));
            let NodeContent::Map(entries) = &mut root.content else {
                return;
            };
            match entries.iter_mut().find(|entry| entry.key == *parent) {
                Some(entry) => &mut entry.value,
                None => return,
            }
        }
    };

    let NodeContent::Map(entries) = &mut map.content else {
        return;
    };
    if *name == "service" {
        let key = (*key).to_owned();
        let value = settings;
        map.inherit(MapEntry::new(key, line, value));
        return;
    }

    match entries.iter_mut().find(|entry| entry.key == *key) {
        Some(entry) => {
            if let NodeContent::List(sections) = &mut entry.value.content {
                sections.push(settings);
            }
        }
        None => {
            let content = NodeContent::List(vec![settings]);
            let key = (*key).to_owned();
            let value = YamlNode { line, content };
            entries.push(MapEntry::new(key, line, value));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_map_to_yaml_structure() {
        let text = "# c\n@SET a=b\n[SERVICE]\n  Flush 1\n[INPUT]\n  Name  tail\n  Path /a b\n\n[Input]\n Name dummy\n\
                    [FILTER]\n Name modify\n Add x 1\n Add y 2\n";
        assert!(is_classic_format(text) && !is_classic_format("pipeline:\n  inputs: []"));
        let root = read(text).unwrap();
        assert_eq!(root.get("service").unwrap().text_of("flush"), "1");
        let pipeline = root.get("pipeline").unwrap();
        let inputs = pipeline.get("inputs").unwrap().elements();
        assert_eq!(inputs.len(), 2);
        assert_eq!((inputs[0].text_of("path"), inputs[1].line), ("/a b", 9));
        let filter = &pipeline.get("filters").unwrap().elements()[0];
        assert_eq!(filter.get("add").unwrap().elements()[1].text(), Some("y 2"));
        assert_eq!(root.text_of("@set"), "a=b");
        assert_eq!(read("a b\n").unwrap_err().line, 1);
        assert_eq!(read("[NO]\n").unwrap_err().line, 1);
    }
}
