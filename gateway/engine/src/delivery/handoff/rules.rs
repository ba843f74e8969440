//! Keeps the relabelling rules of each node to the samples that they were meant for.
//!
//! A record lists the rules that it has passed, and its destination applies any others before it
//! sends the record. The source of a handoff therefore applies its own missing rules first. The
//! receiver adds its rules to the list without applying them, so only those that it gains later run.

use crate::{
    batch::{OtlpFrame, RequestMetadata},
    delivery::record,
    services::RecordRules,
};

/// The record metadata that lists the hashes of the applied rules, separated by commas. A record
/// without it is sent unchanged.
pub const APPLIED_RULES: &str = ":rules";

/// The record metadata that identifies the endpoint whose rules are listed. Any other endpoint, and
/// every endpoint if it is empty, applies all its rules that the record has not passed. A record of
/// 0.3.0 lacks it, and belongs to the endpoint in whose queue it is.
pub const RULES_ENDPOINT: &str = ":rules-endpoint";

/// The ledger reason of queued samples that a later rule dropped.
pub const RELABELLED: &str = "write_relabel";

/// The rules that a record lists. An unreadable record lists none, because no rule can run on it.
fn applied_rules(record: &wal::Record) -> Option<Vec<String>> {
    let stored = record::decode(record).ok()?;
    let list = stored.metadata.values(APPLIED_RULES).next()?;
    let hashes = list.split(',').filter(|hash| !hash.is_empty());
    Some(hashes.map(str::to_owned).collect())
}

/// Makes a record that moves to another endpoint pass that endpoint's rules.
pub(in crate::delivery) fn clear_rules_endpoint(record: &mut wal::Record) {
    if applied_rules(record).is_some() {
        let header = (RULES_ENDPOINT.to_owned(), String::new());
        record::set_headers(record, &RequestMetadata::new([header]));
    }
}

/// Adds rules to the list of a record.
fn add_to_list<'a>(record: &mut wal::Record, hashes: impl Iterator<Item = &'a String>) {
    let before = applied_rules(record);
    let mut list = before.clone().unwrap_or_default();
    for hash in hashes {
        if !list.contains(hash) {
            list.push(hash.clone());
        }
    }
    if before.as_ref() != Some(&list) {
        let header = (APPLIED_RULES.to_owned(), list.join(","));
        record::set_headers(record, &RequestMetadata::new([header]));
    }
}

/// Applies the rules that were added after the record was queued. Returns `None` if they leave
/// nothing to send.
pub(super) fn apply_missing(
    mut record: wal::Record,
    rules: &dyn RecordRules,
) -> Option<wal::Record> {
    let hashes = rules.hashes();
    let is_complete = |applied: Vec<String>| hashes.iter().all(|hash| applied.contains(hash));
    if applied_rules(&record).is_none_or(is_complete) {
        return Some(record);
    }

    let relabelled = record::decode(&record).ok().and_then(|stored| {
        let (body, dropped) = rules.apply_missing(&stored.metadata, &stored.plain().ok()?)?;
        Some((stored.frame.codec, body, dropped))
    });
    // The receiver turns a corrupt body into a dead letter, as this node would.
    let Some((codec, body, dropped)) = relabelled else {
        return Some(record);
    };
    if body.is_empty() {
        return None;
    }

    let frame = OtlpFrame {
        codec,
        bytes: codec.compress(&body),
        plain_length: body.len() as u64,
    };
    record::set_body(&mut record, &frame);
    record.items = record.items.saturating_sub(dropped);
    add_to_list(&mut record, hashes.iter());
    Some(record)
}

/// Keeps the receiver's `own` rules from running on an inherited record. Those that the `source` has
/// too stay as they are: a dead letter has still to pass them if it is replayed.
pub(super) fn exempt_from(record: &mut wal::Record, own: &[String], source: &[String]) {
    let has_list = applied_rules(record).is_some();
    let exempt = own
        .iter()
        .filter(|hash| !has_list || !source.contains(hash));
    let before = applied_rules(record);
    add_to_list(record, exempt);
    // The list now mixes two nodes' rules, so it cannot show which rules are appended later.
    if applied_rules(record) != before {
        clear_rules_endpoint(record);
    }
}
