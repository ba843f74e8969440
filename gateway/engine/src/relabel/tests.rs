//! Compares relabeling with Prometheus.

use std::collections::BTreeMap;

use protos::prometheus::{LabelBuffers, Labels};
use serde::Deserialize;

use super::*;

/// Rules and labels, with the output of Prometheus 3.14's `model/relabel`.
const GOLDEN: &str = include_str!("golden.json");

#[derive(Deserialize)]
struct RelabelCase {
    name: String,
    rules: Vec<RuleSpec>,
    labels: BTreeMap<String, String>,
    /// `None` if the label set is dropped.
    expect: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct RuleSpec {
    action: Option<String>,
    #[serde(default)]
    source_labels: Vec<String>,
    separator: Option<String>,
    regex: Option<String>,
    #[serde(default)]
    modulus: u64,
    #[serde(default)]
    target_label: String,
    replacement: Option<String>,
}

const ACTIONS: [RelabelAction; 11] = [
    RelabelAction::Replace,
    RelabelAction::Keep,
    RelabelAction::Drop,
    RelabelAction::KeepEqual,
    RelabelAction::DropEqual,
    RelabelAction::HashMod,
    RelabelAction::LabelMap,
    RelabelAction::LabelDrop,
    RelabelAction::LabelKeep,
    RelabelAction::Lowercase,
    RelabelAction::Uppercase,
];

fn parse_action(word: &str) -> RelabelAction {
    let found = ACTIONS.into_iter().find(|action| action.as_str() == word);
    found.unwrap_or_else(|| panic!("no action {word}"))
}

impl RuleSpec {
    fn compile(self) -> RelabelRule {
        let default = RuleSettings::default();
        RelabelRule::new(RuleSettings {
            action: self.action.as_deref().map_or(default.action, parse_action),
            source_labels: self.source_labels,
            separator: self.separator.unwrap_or(default.separator),
            regex: self.regex.unwrap_or(default.regex),
            modulus: self.modulus,
            target_label: self.target_label,
            replacement: self.replacement.unwrap_or(default.replacement),
        })
        .unwrap()
    }
}

fn to_map(labels: &LabelSet) -> BTreeMap<String, String> {
    labels
        .iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

fn encode(labels: &BTreeMap<String, String>) -> Vec<u8> {
    let mut encoded = Vec::new();
    LabelSet::from_iter(labels).encode(&mut encoded).unwrap();
    encoded
}

#[test]
fn rules_match_prometheus() {
    let cases: Vec<RelabelCase> = serde_json::from_str(GOLDEN).unwrap();
    assert!(cases.len() > 50);
    let mut scratch = RelabelScratch::default();
    for action in ACTIONS {
        let is_covered = cases
            .iter()
            .flat_map(|case| &case.rules)
            .any(|rule| rule.action.as_deref().unwrap_or("replace") == action.as_str());
        assert!(is_covered, "{action:?}");
    }
    for case in cases {
        let rules = RelabelRules::new(case.rules.into_iter().map(RuleSpec::compile));
        let mut labels: LabelSet = case.labels.iter().collect();
        let is_retained = rules.apply(&mut labels, &mut scratch);
        let actual = is_retained.then(|| to_map(&labels));
        assert_eq!(actual, case.expect, "{}", case.name);
        scratch.take_cache_miss();

        let original = encode(&case.labels);
        let mut buffers = LabelBuffers::default();
        let mut editor = LabelEditor::new(Labels::new(&original), &mut buffers);
        let is_retained = rules.apply_encoded(&mut editor, &mut scratch);
        let actual = is_retained.then(|| editor.finish().to_vec());
        let expected = case.expect.as_ref().map(encode);
        let expected = expected.filter(|labels| !labels.is_empty());
        assert_eq!(actual, expected, "{} (encoded)", case.name);
        assert!(!scratch.take_cache_miss(), "{}", case.name);
    }
}

#[test]
fn droplisted_matches_whole_elements() {
    let rule = RelabelRule::new(RuleSettings {
        action: RelabelAction::DropListed,
        source_labels: vec!["list".to_owned()],
        target_label: "name".to_owned(),
        ..RuleSettings::default()
    })
    .unwrap();
    for (list, name, is_retained) in [
        ("audit", "audit", false),
        ("proxy, audit ,init", "audit", false),
        ("audit-log,web2", "audit", true),
        ("", "audit", true),
        ("audit,", "", true),
    ] {
        let mut labels: LabelSet = [("list", list), ("name", name)].into_iter().collect();
        let actual = rule.apply(&mut labels, &mut RelabelScratch::default());
        assert_eq!(actual, is_retained, "{name} in {list}");
    }
}

#[test]
fn invalid_rules_name_the_argument() {
    let with_action = |action| RuleSettings {
        action,
        ..RuleSettings::default()
    };
    let target = |action, target: &str| RuleSettings {
        target_label: target.to_owned(),
        ..with_action(action)
    };

    let table = [
        (
            with_action(RelabelAction::Replace),
            "target_label is required",
        ),
        (
            with_action(RelabelAction::Lowercase),
            "target_label is required",
        ),
        (
            with_action(RelabelAction::KeepEqual),
            "target_label is required",
        ),
        (
            target(RelabelAction::HashMod, "x"),
            "modulus must be above 0",
        ),
        (
            target(RelabelAction::Replace, "a $1"),
            "target_label is \"a $1\"",
        ),
        (
            target(RelabelAction::Replace, "${1"),
            "target_label is \"${1\"",
        ),
        (
            target(RelabelAction::LabelDrop, "x"),
            "target_label is not allowed",
        ),
        (
            RuleSettings {
                source_labels: vec!["a".to_owned()],
                ..with_action(RelabelAction::LabelKeep)
            },
            "source_labels is not allowed",
        ),
        (
            RuleSettings {
                regex: "a".to_owned(),
                ..target(RelabelAction::DropEqual, "x")
            },
            "regex is not allowed",
        ),
        (
            RuleSettings {
                separator: "-".to_owned(),
                ..target(RelabelAction::DropEqual, "x")
            },
            "separator is not allowed",
        ),
        (
            RuleSettings {
                replacement: "y".to_owned(),
                ..target(RelabelAction::Uppercase, "x")
            },
            "replacement is not allowed",
        ),
        (
            RuleSettings {
                replacement: "a b".to_owned(),
                ..with_action(RelabelAction::LabelMap)
            },
            "replacement is",
        ),
        (
            RuleSettings {
                replacement: String::new(),
                ..with_action(RelabelAction::LabelMap)
            },
            "replacement is",
        ),
        (
            RuleSettings {
                regex: "(".to_owned(),
                ..with_action(RelabelAction::Keep)
            },
            "regex",
        ),
    ];
    for (settings, expected) in table {
        let error = RelabelRule::new(settings).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}, not {expected}");
    }

    for valid in [
        target(RelabelAction::Replace, "${1}_x$2"),
        target(RelabelAction::Replace, "service.name"),
        with_action(RelabelAction::LabelMap),
        with_action(RelabelAction::Keep),
    ] {
        RelabelRule::new(valid).unwrap();
    }
}

#[test]
fn rules_convert_to_and_from_a_value() {
    let rules = RelabelRules::new([RelabelRule::new(RuleSettings {
        action: RelabelAction::Keep,
        ..RuleSettings::default()
    })
    .unwrap()]);
    let value = rules.to_value();
    assert_eq!(RelabelRules::from_value(&value).unwrap(), rules);
    assert_eq!(
        RelabelRules::from_value(&Value::Null).unwrap(),
        RelabelRules::default()
    );
    assert!(RelabelRules::from_value(&Value::from("x")).is_err());
}
