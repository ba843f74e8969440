//! The format in which matched series are queued and sent to their owners.
//!
//! It is a remote write request. Each series has the labels of its output and the samples of its
//! input, and ends in a header field. An entry therefore needs no rule to be aggregated, and stays
//! valid through a reload and on a node with another configuration.

use std::collections::BTreeMap;

use protos::{
    Fields, Value,
    prometheus::{SampleView, SeriesView, series},
    write,
};
use serde::{Deserialize, Serialize};

use crate::{Aggregation, RuleId};

/// A hash of the tenant, the metric type and the output labels, without `le` and the suffixes of a
/// histogram. It is stored and determines the owner, so it must not change.
pub type GroupKey = u64;

const HEADER_BYTES: usize = 43;

/// The tag and length of the header, which is field 15 of a series.
const HEADER_PREFIX: [u8; 2] = [0x7a, HEADER_BYTES as u8];

/// Identifies an output within its group: the bits of a bucket's bound, or one of the constants,
/// which are NaNs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member(pub(crate) u64);

impl Member {
    pub(crate) const VALUE: Self = Self(u64::MAX);
    pub(crate) const SUM: Self = Self(u64::MAX - 1);
    pub(crate) const COUNT: Self = Self(u64::MAX - 2);
    pub(crate) const NATIVE: Self = Self(u64::MAX - 3);

    pub(crate) fn bucket(bound: f64) -> Option<Self> {
        // Adding zero turns -0 into 0.
        (!bound.is_nan()).then_some(Self((bound + 0.0).to_bits()))
    }

    pub(crate) fn bound(self) -> Option<f64> {
        Some(f64::from_bits(self.0)).filter(|bound| !bound.is_nan())
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryHeader {
    pub(crate) group: GroupKey,
    /// A hash of the removed labels, except the replica label. Each replica of a gauge is an input
    /// of its own, so there the hash is XORed with `replica`.
    pub(crate) source: u64,
    pub(crate) member: Member,
    pub(crate) rule: RuleId,
    /// When the first node accepted the series. Forwarding can reorder entries.
    pub(crate) accepted_at: i64,
    /// A hash of the replica label's value.
    pub(crate) replica: u16,
    pub(crate) aggregation: Aggregation,
}

impl EntryHeader {
    #[inline]
    pub(crate) fn read(series: SeriesView<'_>) -> Option<Self> {
        let (before, header) = series.bytes().split_last_chunk::<HEADER_BYTES>()?;
        let (&[group, source, member, rule, accepted_at], &[low, high, aggregation]) =
            header.as_chunks()
        else {
            return None;
        };
        before.ends_with(&HEADER_PREFIX).then_some(Self {
            group: u64::from_le_bytes(group),
            source: u64::from_le_bytes(source),
            member: Member(u64::from_le_bytes(member)),
            rule: u64::from_le_bytes(rule),
            accepted_at: i64::from_le_bytes(accepted_at),
            replica: u16::from_le_bytes([low, high]),
            aggregation: Aggregation::from_number(aggregation)?,
        })
    }
}

/// Returns the sample of an entry without labels, if it has one float sample and nothing else.
#[inline]
pub(crate) fn read_only_sample(parts: SeriesView<'_>) -> Option<SampleView> {
    let [0x12, length @ ..0x80, rest @ ..] = parts.bytes() else {
        return None;
    };
    let (encoded, header) = rest.split_at_checked(usize::from(*length))?;
    if header.len() != HEADER_PREFIX.len() + HEADER_BYTES {
        return None;
    }

    let mut sample = SampleView {
        value: 0.0,
        timestamp: 0,
        start: 0,
    };
    for field in Fields::new(encoded) {
        match (field.number, field.value) {
            (1, Value::Fixed64(bits)) => sample.value = f64::from_bits(bits),
            (2, Value::Varint(time)) => sample.timestamp = time as i64,
            (3, Value::Varint(time)) => sample.start = time as i64,
            _ => {}
        }
    }
    Some(sample)
}

/// Encoded entries. Bodies can be concatenated.
#[derive(Clone, Debug, Default)]
pub struct Entries {
    /// The encoded request.
    pub body: Vec<u8>,
    /// The number of samples and native histograms.
    pub items: u64,
}

impl Entries {
    /// Appends an entry. `samples` is a series without labels.
    pub(crate) fn push(&mut self, header: &EntryHeader, labels: &[u8], samples: &[u8], items: u64) {
        let length = labels.len() + samples.len() + HEADER_PREFIX.len() + HEADER_BYTES;
        let words = [
            header.group,
            header.source,
            header.member.0,
            header.rule,
            header.accepted_at.cast_unsigned(),
        ];
        let [low, high] = header.replica.to_le_bytes();

        self.body.push(0x0a);
        write::number(&mut self.body, length as u64);
        self.body.extend_from_slice(labels);
        self.body.extend_from_slice(samples);
        self.body.extend_from_slice(&HEADER_PREFIX);
        self.body
            .extend_from_slice(words.map(u64::to_le_bytes).as_flattened());
        self.body
            .extend_from_slice(&[low, high, header.aggregation as u8]);
        self.items += items;
    }
}

/// Splits entries by the owners of their groups, keeping their order.
pub fn partition(body: &[u8], owner_of: &dyn Fn(GroupKey) -> usize) -> BTreeMap<usize, Entries> {
    let mut shards: BTreeMap<usize, Entries> = BTreeMap::new();
    for entry in series(body) {
        let group = EntryHeader::read(entry).map_or(0, |header| header.group);
        let shard = shards.entry(owner_of(group)).or_default();
        write::bytes(&mut shard.body, 1, entry.bytes());
        shard.items += entry.items();
    }
    shards
}
