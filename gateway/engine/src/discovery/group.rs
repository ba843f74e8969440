//! Parses target groups, as used by file and HTTP service discovery.

use std::{collections::BTreeMap, fmt};

use encoding_rs::UTF_8;
use serde::{
    Deserialize, Deserializer,
    de::{Error, MapAccess, SeqAccess, Visitor},
};
use syntax::{FromValue, Value, ValueError, stdlib::parse_yaml_texts};

use super::{TARGETS_MAX, Target};

/// The memory of a YAML document and its parsed values, as a multiple of its length.
const YAML_EXPANSION: usize = 6;

/// A label that records where a group came from.
#[derive(Clone, Copy, Debug)]
pub struct SourceLabel<'a> {
    /// The label's name.
    pub label: &'static str,
    /// The label's value.
    pub value: &'a str,
}

/// A target group in Prometheus's `file_sd` and `http_sd` format. Unknown fields are errors,
/// because a typo would otherwise go unnoticed. Go writes `null` for empty values.
#[derive(Debug, Default)]
struct TargetGroup {
    /// `host:port` addresses.
    targets: Option<Vec<Option<String>>>,
    labels: Option<BTreeMap<String, Option<String>>>,
}

/// The reason a list of target groups is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetGroupError(String);

impl fmt::Display for TargetGroupError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for TargetGroupError {}

/// Parses a JSON list of target groups.
///
/// # Errors
///
/// If the list is invalid, has too many targets or needs more than `bytes_max` of memory.
pub fn parse_json(
    text: &[u8],
    source: SourceLabel<'_>,
    bytes_max: u64,
) -> Result<Vec<Target>, TargetGroupError> {
    let mut list = TargetList::new(source, bytes_max);
    list.charge(text.len())?;

    // Go tolerates invalid UTF-8.
    let (text, ..) = UTF_8.decode(text);
    let mut parser = serde_json::Deserializer::from_str(&text);
    parser
        .deserialize_any(&mut list)
        .and_then(|()| parser.end())
        .map_err(|error| TargetGroupError(format!("invalid list of target groups: {error}")))?;
    Ok(list.targets)
}

/// Parses a YAML list of target groups. Numbers and words such as `true` become label values
/// verbatim.
///
/// # Errors
///
/// If the list is invalid, has too many targets or needs more than `bytes_max` of memory.
pub fn parse_yaml(
    text: &[u8],
    source: SourceLabel<'_>,
    bytes_max: u64,
) -> Result<Vec<Target>, TargetGroupError> {
    let invalid =
        |cause: String| TargetGroupError(format!("invalid list of target groups: {cause}"));
    let text = crate::text::decode(text).map_err(|error| invalid(error.to_string()))?;

    let mut list = TargetList::new(source, bytes_max);
    list.charge(YAML_EXPANSION * text.len())?;
    let groups = parse_yaml_texts(&text).map_err(invalid)?;
    let groups = Vec::<Value>::from_value(&groups).map_err(|error| invalid(error.to_string()))?;
    for group in groups.iter().filter(|group| !matches!(group, Value::Null)) {
        list.add(TargetGroup::from_value(group).map_err(invalid)?)?;
    }
    Ok(list.targets)
}

impl<'de> Deserialize<'de> for TargetGroup {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(GroupVisitor)
    }
}

/// Reads a group's fields as Go does: names are case-insensitive, and the last duplicate wins.
struct GroupVisitor;

impl<'de> Visitor<'de> for GroupVisitor {
    type Value = TargetGroup;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object with targets and labels")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut members: M) -> Result<TargetGroup, M::Error> {
        let mut group = TargetGroup::default();
        while let Some(name) = members.next_key::<String>()? {
            match name.to_ascii_lowercase().as_str() {
                "targets" => group.targets = members.next_value()?,
                "labels" => group.labels = members.next_value()?,
                _ => return Err(M::Error::unknown_field(&name, &["targets", "labels"])),
            }
        }
        Ok(group)
    }
}

impl TargetGroup {
    fn from_value(value: &Value) -> Result<Self, String> {
        let Value::Object(fields) = value else {
            return Err(format!(
                "a group is {}, expected an object",
                value.describe()
            ));
        };
        let mut group = Self::default();
        for (name, value) in fields.iter() {
            let failed = |error: ValueError| {
                let separator = if error.is_nested() { "" } else { " " };
                format!("{name}{separator}{error}")
            };
            match name.as_str() {
                "targets" => group.targets = FromValue::from_value(value).map_err(failed)?,
                "labels" => group.labels = FromValue::from_value(value).map_err(failed)?,
                other => return Err(format!("a group has an unknown field {other:?}")),
            }
        }
        Ok(group)
    }
}

/// Collects targets one group at a time, because a parsed group is far larger than a target.
struct TargetList<'a> {
    source: SourceLabel<'a>,
    targets: Vec<Target>,
    bytes: u64,
    bytes_max: u64,
}

impl<'a> TargetList<'a> {
    fn new(source: SourceLabel<'a>, bytes_max: u64) -> Self {
        Self {
            source,
            targets: Vec::new(),
            bytes: 0,
            bytes_max,
        }
    }

    fn charge(&mut self, bytes: usize) -> Result<(), TargetGroupError> {
        self.bytes += bytes as u64;
        if self.bytes > self.bytes_max {
            return Err(TargetGroupError(format!(
                "the targets need more than {} bytes of memory; raise --memory.limit",
                self.bytes_max
            )));
        }
        Ok(())
    }

    fn add(&mut self, group: TargetGroup) -> Result<(), TargetGroupError> {
        let addresses = group.targets.unwrap_or_default();
        if self.targets.len() + addresses.len() > TARGETS_MAX {
            return Err(TargetGroupError(format!(
                "found more than {TARGETS_MAX} targets; split them across several sources"
            )));
        }
        for address in addresses.iter().flatten() {
            let labels = group.labels.iter().flatten();
            let labels =
                labels.map(|(name, value)| (name.as_str(), value.as_deref().unwrap_or_default()));
            let own_labels = [
                (self.source.label, self.source.value),
                ("__address__", address.as_str()),
            ];
            let target = Target::new(labels.chain(own_labels));
            self.charge(target.refresh_bytes())?;
            self.targets.push(target);
        }
        Ok(())
    }
}

impl<'de> Visitor<'de> for &mut TargetList<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a sequence")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut groups: S) -> Result<(), S::Error> {
        while let Some(group) = groups.next_element::<Option<TargetGroup>>()? {
            self.add(group.unwrap_or_default())
                .map_err(S::Error::custom)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: SourceLabel<'static> = SourceLabel {
        label: "__meta_url",
        value: "http://sd",
    };

    #[test]
    fn groups_become_targets() {
        let text =
            br#"[{"targets": ["a:1", null, "b:2"], "labels": {"job": "x"}}, {"targets": []}, null,
                {"targets": null, "labels": {"a": "b"}}, {"targets": ["c:3"], "labels": null}]"#;
        let targets = parse_json(text, SOURCE, u64::MAX).unwrap();
        let origin = (SOURCE.label, SOURCE.value);
        let with_job = |address| Target::new([("__address__", address), ("job", "x"), origin]);
        let bare = Target::new([("__address__", "c:3"), origin]);
        assert_eq!(targets, [with_job("a:1"), with_job("b:2"), bare]);
        assert_eq!(parse_json(b"null", SOURCE, u64::MAX).unwrap(), []);
    }

    #[test]
    fn yaml_matches_json_and_keeps_numbers_verbatim() {
        let text = "\
- targets: ['a:1', \"b:2\"]
  labels: &l
    version: 1.10
    enabled: yes
    port: 0080
    released: 2024-01-02
- targets:
  - c:3
  labels: *l
- {targets: [], labels: }
-
";

        let targets = parse_yaml(text.as_bytes(), SOURCE, u64::MAX).unwrap();
        let expected = ["a:1", "b:2", "c:3"].map(|address| {
            Target::new([
                ("__address__", address),
                ("version", "1.10"),
                ("enabled", "yes"),
                ("port", "0080"),
                ("released", "2024-01-02"),
                (SOURCE.label, SOURCE.value),
            ])
        });
        assert_eq!(targets, expected);

        for text in ["", "---\n", "# nothing\n", "[]"] {
            assert_eq!(
                parse_yaml(text.as_bytes(), SOURCE, u64::MAX).unwrap(),
                [],
                "{text}"
            );
        }

        for (text, expected) in [
            ("a: b", "got object"),
            ("- a", "a group is string"),
            ("- target: [a]", "unknown field \"target\""),
            ("- targets: {a: b}", "targets should be"),
            ("- labels: {a: [b]}", "labels.a should be"),
            ("- &a [*a]", "invalid list of target groups"),
            ("[", "invalid list of target groups"),
        ] {
            let error = parse_yaml(text.as_bytes(), SOURCE, u64::MAX)
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
        assert!(parse_yaml(b"- targets: [\xff]", SOURCE, u64::MAX).is_err());
    }

    #[test]
    fn byte_order_marks_and_utf16_are_supported() {
        let expected = [Target::new([
            ("__address__", "a:1"),
            ("town", "K\u{f6}ln"),
            (SOURCE.label, SOURCE.value),
        ])];
        let yaml = "- targets: ['a:1']\r\n  labels:\r\n    town: K\u{f6}ln\r\n";
        let json = "[{\"Targets\": [\"a:1\"], \"Labels\": {\"town\": \"K\u{f6}ln\"}}]\r\n";
        type Parse = fn(&[u8], SourceLabel<'_>, u64) -> Result<Vec<Target>, TargetGroupError>;
        for (text, parse) in [(yaml, parse_yaml as Parse), (json, parse_json)] {
            let marked = format!("\u{feff}{text}");
            let units = || marked.encode_utf16();
            for saved in [
                marked.clone().into_bytes(),
                units().flat_map(u16::to_le_bytes).collect(),
                units().flat_map(u16::to_be_bytes).collect(),
            ] {
                assert_eq!(
                    parse(&saved, SOURCE, u64::MAX).unwrap(),
                    expected,
                    "{saved:?}"
                );
            }
        }
    }

    #[test]
    fn invalid_input_is_rejected() {
        let garbage = [
            "",
            "{}",
            "[1]",
            "[{\"target\": []}]",
            "[{\"labels\": {\"a\": 1}}]",
            "<html>",
        ];
        for text in garbage {
            let error = parse_json(text.as_bytes(), SOURCE, u64::MAX)
                .unwrap_err()
                .to_string();
            assert!(error.contains("invalid list of target groups"), "{error}");
        }
        let many = vec!["\"a\""; TARGETS_MAX + 1].join(",");
        let error = parse_json(
            format!("[{{\"targets\":[{many}]}}]").as_bytes(),
            SOURCE,
            u64::MAX,
        );
        let error = error.unwrap_err().to_string();
        assert!(error.contains("more than 100000 targets"), "{error}");
    }

    #[test]
    fn copies_of_group_labels_count_towards_the_memory_limit() {
        for parse in [parse_json, parse_yaml] {
            let parse_group = |count| {
                let group = serde_json::json!([{ "targets": vec!["a"; count], "labels": { "b": "c".repeat(10_000) } }]);
                parse(group.to_string().as_bytes(), SOURCE, 1 << 20)
            };
            assert_eq!(parse_group(10).unwrap().len(), 10);
            let error = parse_group(1000).unwrap_err().to_string();
            assert!(error.contains("raise --memory.limit"), "{error}");
        }
    }
}
