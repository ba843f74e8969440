//! Finds the series that take another way since a change of the rules.
//!
//! PromQL uses the last value of a series for five minutes, and so does a gauge's group. Unless such
//! a series gets a staleness marker on its old way, it counts twice for that long.

use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use protos::prometheus::{STALE_NAN, SeriesIndex, SeriesView, SeriesWriter, series};

use crate::{Entries, RuleId, RuleSet, SplitHistory, SplitRequest, entry::EntryHeader};

/// A series that a rule consumes, and that earlier rules let pass.
#[derive(Clone, Copy, Debug)]
pub struct NewlyConsumed<'a> {
    /// The series, with its labels.
    pub series: SeriesView<'a>,
    /// The rule that consumes it, if that aggregates gauges.
    pub gauge_rule: Option<RuleId>,
}

impl RuleSet {
    /// Like [`RuleSet::split`], shortly after this set has replaced the `earlier` ones. The entries
    /// include a staleness marker for each gauge that has left its group.
    pub fn split_after_change<'a>(
        &self,
        earlier: &[Arc<Self>],
        tenant: &str,
        body: &'a [u8],
        now: i64,
        history: &SplitHistory,
    ) -> (Option<SplitRequest>, Vec<NewlyConsumed<'a>>) {
        let mut consumed = Vec::new();
        let mut split = self.split_observed(tenant, body, now, history, |series, header| {
            let gauge_rule = header.aggregation.is_gauge().then_some(header.rule);
            consumed.push(NewlyConsumed { series, gauge_rule });
        });
        let entries = split.iter().flat_map(|split| gauges(&split.entries));
        let mut inputs: HashSet<_> = entries.map(|(_, it)| (it.group, it.source)).collect();

        let mut markers = Entries::default();
        // By the address of the series in the request.
        let mut consuming_sets: HashMap<*const u8, usize> = HashMap::new();
        for rules in earlier {
            let before = rules.split_observed(tenant, body, now, history, |series, _| {
                *consuming_sets.entry(series.bytes().as_ptr()).or_default() += 1;
            });
            for (entry, header) in before.iter().flat_map(|split| gauges(&split.entries)) {
                if inputs.insert((header.group, header.source)) {
                    push_marker(&mut markers, entry, &header);
                }
            }
        }
        consumed.retain(|it| {
            let sets = consuming_sets.get(&it.series.bytes().as_ptr());
            sets.copied().unwrap_or_default() < earlier.len()
        });

        if markers.items > 0 {
            let split = split.get_or_insert_with(|| SplitRequest::passing(body));
            split.entries.body.extend(markers.body);
            split.entries.items += markers.items;
        }
        (split, consumed)
    }
}

impl SplitRequest {
    fn passing(body: &[u8]) -> Self {
        Self {
            passed: body.to_vec(),
            written: SeriesIndex::new(body).summary.written,
            entries: Entries::default(),
        }
    }
}

fn gauges(entries: &Entries) -> impl Iterator<Item = (SeriesView<'_>, EntryHeader)> {
    let parsed = series(&entries.body).filter_map(|it| Some((it, EntryHeader::read(it)?)));
    parsed.filter(|(_, header)| header.aggregation.is_gauge())
}

/// Adds an entry that ends an input at the time of its first sample in `entry`.
fn push_marker(markers: &mut Entries, entry: SeriesView<'_>, header: &EntryHeader) {
    let mut writer = SeriesWriter::new();
    if let Some(sample) = entry.samples().next() {
        writer.sample(&[], f64::from_bits(STALE_NAN), sample.timestamp, None);
    }
    for marker in series(writer.bytes()) {
        markers.push(header, entry.labels().encoded(), marker.bytes(), 1);
    }
}
