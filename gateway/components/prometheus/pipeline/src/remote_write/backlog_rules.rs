//! Applies `write_relabel_config` rules to samples that were queued before the rules existed.
//!
//! Rules normally run before the WAL. Each record lists the rules that it has passed, so a backlog
//! cannot bypass a rule that was appended later, or the rules of an endpoint that replaces its own. No
//! rule runs twice, because rules are not idempotent.
//!
//! Any other edit of an endpoint's rules leaves its backlog alone. An edited or inserted rule expects
//! labels that the later rules have already rewritten.

use bytes::Bytes;
use engine::{
    batch::RequestMetadata,
    delivery::{APPLIED_RULES, RULES_ENDPOINT, RecordRules},
    graph::{ComponentError, ErrorContext},
    relabel::{RelabelRule, RelabelRules, RelabelScratch},
};
use protos::prometheus::{LabelBuffers, LabelEditor, Parts, SeriesWriter, metadata, series};
use support::blocks::rule::RuleBlock;
use xxhash_rust::xxh3::xxh3_64;

/// The rules of one endpoint.
#[derive(Clone, Debug)]
pub(super) struct BacklogRules {
    /// Each rule with its hash.
    rules: Vec<(String, RelabelRule)>,
    /// The hashes of the endpoint's key and target. It is the same endpoint while either is unchanged.
    endpoint: [String; 2],
    applied: RequestMetadata,
}

impl BacklogRules {
    /// `key` and `target` are those of [`engine::delivery::EndpointIdentity`].
    pub(super) fn new(
        blocks: &[RuleBlock],
        component: &str,
        (key, target): (&str, &str),
    ) -> Result<Self, ComponentError> {
        let compile = |block: &RuleBlock| {
            let rule = block.compile().context("rule")?;
            Ok((hash_rule(block), rule))
        };
        let rules: Vec<(String, RelabelRule)> = blocks
            .iter()
            .map(compile)
            .collect::<Result<_, ComponentError>>()?;
        let hashes: Vec<&str> = rules.iter().map(|(hash, _)| hash.as_str()).collect();
        let endpoint = [key, target].map(|part| hash_fields(&[component, part]));
        let applied = RequestMetadata::new([
            (APPLIED_RULES.to_owned(), hashes.join(",")),
            (RULES_ENDPOINT.to_owned(), endpoint.join(",")),
        ]);
        Ok(Self {
            rules,
            endpoint,
            applied,
        })
    }

    /// The metadata of a record that has passed all of these rules.
    pub(super) fn applied(&self) -> RequestMetadata {
        self.applied.clone()
    }

    /// The rules that a record with this metadata has still to pass, if there are any.
    pub(super) fn missing(&self, record: &RequestMetadata) -> Option<RelabelRules> {
        let applied = record.values(APPLIED_RULES).next()?;
        let mut applied = applied.split(',').filter(|hash| !hash.is_empty());
        let mut rules = self.rules.iter();
        let missing: Vec<RelabelRule> = if self.is_endpoint_of(record) {
            if !applied.all(|hash| rules.next().is_some_and(|(own, _)| own == hash)) {
                return None;
            }
            rules.map(|(_, rule)| rule.clone()).collect()
        } else {
            let missing = rules.filter(|(own, _)| applied.clone().all(|hash| hash != own));
            missing.map(|(_, rule)| rule.clone()).collect()
        };
        (!missing.is_empty()).then(|| RelabelRules::new(missing))
    }

    fn is_endpoint_of(&self, record: &RequestMetadata) -> bool {
        // 0.3.0 did not record the endpoint, and rules that are meant for other labels delete data.
        let Some(hashes) = record.values(RULES_ENDPOINT).next() else {
            return true;
        };
        let mut pairs = hashes.split(',').zip(&self.endpoint);
        pairs.any(|(hash, own)| hash == own)
    }
}

impl RecordRules for BacklogRules {
    fn hashes(&self) -> Vec<String> {
        self.rules.iter().map(|(hash, _)| hash.clone()).collect()
    }

    fn apply_missing(&self, metadata: &RequestMetadata, body: &[u8]) -> Option<(Bytes, u64)> {
        Some(relabel_request(body, &self.missing(metadata)?))
    }
}

/// Relabels a write request. Returns it with the number of samples that the rules dropped.
pub(super) fn relabel_request(plain: &[u8], rules: &RelabelRules) -> (Bytes, u64) {
    let mut buffers = LabelBuffers::default();
    let mut scratch = RelabelScratch::default();
    let mut writer = SeriesWriter::new();
    let mut dropped = 0;
    for series in series(plain) {
        let mut labels = LabelEditor::new(series.labels(), &mut buffers);
        if rules.apply_encoded(&mut labels, &mut scratch) {
            writer.copy(labels.finish(), series, Parts::ALL);
        } else {
            dropped += series.items();
        }
    }
    for family in metadata(plain) {
        writer.metadata(&family);
    }
    (writer.take().0.into(), dropped)
}

/// The hash is stored in the WAL, so its input must not change.
fn hash_rule(rule: &RuleBlock) -> String {
    let fields = [
        &format!("{:?}", rule.action),
        &rule.modulus.to_string(),
        &rule.regex,
        &rule.replacement,
        &rule.separator,
        &rule.source_labels.join(","),
        &rule.target_label,
    ];
    hash_fields(&fields.map(String::as_str))
}

fn hash_fields(fields: &[&str]) -> String {
    format!("{:08x}", xxh3_64(fields.join("\0").as_bytes()) >> 32)
}

#[cfg(test)]
mod tests {
    use engine::relabel::RelabelAction;
    use protos::prometheus::LabelSet;

    use super::*;

    fn keep_rule(regex: &str) -> RuleBlock {
        RuleBlock {
            action: RelabelAction::Keep,
            modulus: 0,
            regex: regex.to_owned(),
            replacement: "$1".to_owned(),
            separator: ";".to_owned(),
            source_labels: vec!["__name__".to_owned()],
            target_label: String::new(),
        }
    }

    /// The rules of an endpoint with this key and target. Each character is a rule that drops the
    /// series of that name.
    fn rules(names: &str, endpoint: (&str, &str)) -> BacklogRules {
        let blocks = names.chars().map(|name| keep_rule(&format!("[^{name}]")));
        BacklogRules::new(&blocks.collect::<Vec<_>>(), "component", endpoint).unwrap()
    }

    /// The series among `a`, `b` and `c` that these rules drop from a queued record.
    fn dropped_series(rules: &BacklogRules, record: &RequestMetadata) -> String {
        let is_dropped = |name: &&str| {
            let mut set = LabelSet::new();
            let mut labels = Vec::new();
            set.push("__name__", name);
            set.encode(&mut labels).unwrap();
            let mut writer = SeriesWriter::new();
            writer.sample(&labels, 1.0, 5, None);
            let relabelled = rules.apply_missing(record, &writer.take().0);
            relabelled.is_some_and(|(body, dropped)| (series(&body).count(), dropped) == (0, 1))
        };
        ["a", "b", "c"].into_iter().filter(is_dropped).collect()
    }

    #[test]
    fn same_endpoint_applies_only_appended_rules() {
        for endpoint in [("key", "url"), ("key", "new"), ("new", "url")] {
            for (old, new, expected) in [
                ("a", "a", ""),
                ("", "ab", "ab"),
                ("a", "abc", "bc"),
                ("a", "b", ""),
                ("ab", "cb", ""),
                ("a", "ba", ""),
                ("ab", "a", ""),
            ] {
                let record = rules(old, ("key", "url")).applied();
                let dropped = dropped_series(&rules(new, endpoint), &record);
                assert_eq!(dropped, expected, "{old} to {new} at {endpoint:?}");

                let of_0_3_0 = record.only(&[APPLIED_RULES.to_owned()]);
                let dropped = dropped_series(&rules(new, endpoint), &of_0_3_0);
                assert_eq!(dropped, expected, "{old} of 0.3.0 to {new}");
            }
        }
    }

    #[test]
    fn other_endpoint_applies_the_rules_that_a_record_has_not_passed() {
        let record = rules("ab", ("key", "url")).applied();
        assert_eq!(dropped_series(&rules("cb", ("new", "new")), &record), "c");

        let same = rules("cb", ("key", "url"));
        let moved = record.iter().map(|(name, value)| {
            let value = if name == RULES_ENDPOINT { "" } else { value };
            (name.to_owned(), value.to_owned())
        });
        assert_eq!(dropped_series(&same, &RequestMetadata::new(moved)), "c");
        assert!(same.missing(&RequestMetadata::default()).is_none());
    }
}
