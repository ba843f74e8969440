//! Applies `write_relabel_config` rules to samples that were queued before the rules existed.
//!
//! Rules normally run before the WAL. Each record lists the rules that it has passed, so a backlog
//! cannot bypass a rule that was added later, or the rules of an endpoint that replaces its own. No
//! rule runs twice, because rules are not idempotent.

use bytes::Bytes;
use engine::{
    batch::RequestMetadata,
    delivery::{APPLIED_RULES, RecordRules},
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
    applied: RequestMetadata,
}

impl BacklogRules {
    pub(super) fn new(blocks: &[RuleBlock]) -> Result<Self, ComponentError> {
        let compile = |block: &RuleBlock| {
            let rule = block.compile().context("rule")?;
            Ok((hash_rule(block), rule))
        };
        let rules: Vec<(String, RelabelRule)> = blocks
            .iter()
            .map(compile)
            .collect::<Result<_, ComponentError>>()?;
        let hashes: Vec<&str> = rules.iter().map(|(hash, _)| hash.as_str()).collect();
        let applied = RequestMetadata::new([(APPLIED_RULES.to_owned(), hashes.join(","))]);
        Ok(Self { rules, applied })
    }

    /// The metadata of a record that has passed all of these rules.
    pub(super) fn applied(&self) -> RequestMetadata {
        self.applied.clone()
    }

    /// The rules that a record with this metadata has not passed, if there are any.
    pub(super) fn missing(&self, record: &RequestMetadata) -> Option<RelabelRules> {
        let applied = record.values(APPLIED_RULES).next()?;
        let is_missing =
            |(hash, _): &&(String, RelabelRule)| applied.split(',').all(|other| other != hash);
        let missing = self.rules.iter().filter(is_missing);
        let missing: Vec<RelabelRule> = missing.map(|(_, rule)| rule.clone()).collect();
        (!missing.is_empty()).then(|| RelabelRules::new(missing))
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
    let text = fields.map(String::as_str).join("\0");
    format!("{:08x}", xxh3_64(text.as_bytes()) >> 32)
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

    #[test]
    fn backlog_passes_exactly_the_rules_that_it_has_not_passed() {
        let mut writer = SeriesWriter::new();
        for name in ["public_up", "internal_revenue"] {
            let mut set = LabelSet::new();
            let mut labels = Vec::new();
            set.push("__name__", name);
            set.encode(&mut labels).unwrap();
            writer.sample(&labels, 1.0, 5, None);
        }
        let body = writer.take().0;
        let old = BacklogRules::new(&[keep_rule("matches nothing now")]).unwrap();
        let new =
            BacklogRules::new(&[keep_rule("matches nothing now"), keep_rule("public_.*")]).unwrap();
        assert!(new.missing(&new.applied()).is_none());
        assert!(new.missing(&RequestMetadata::default()).is_none());
        let (body, dropped) = relabel_request(&body, &new.missing(&old.applied()).unwrap());
        assert_eq!((series(&body).count(), dropped), (1, 1));
        let none = BacklogRules::new(&[]).unwrap();
        assert_eq!(
            relabel_request(&body, &new.missing(&none.applied()).unwrap()).1,
            1
        );
    }
}
