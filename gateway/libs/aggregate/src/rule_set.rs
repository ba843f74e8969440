//! Splits a request into the series that pass and the entries to aggregate.

use protos::{
    Fields, Value,
    prometheus::{HistogramView, SeriesView, Written, is_stale, parse_float, series},
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    Aggregation, Entries, Rule, RuleId,
    entry::{EntryHeader, Member},
    history::{NameHandling, NameLookup, SplitHistory},
    labels::{
        NAME, OUTPUT_LABEL, RawLabel, update_labels, value_of, write_label, write_with_output_label,
    },
    rule_index::RuleIndex,
};

/// The rules of a component, in order.
#[derive(Debug)]
pub struct RuleSet {
    rules: Vec<Rule>,
    ids: Vec<RuleId>,
    index: RuleIndex,
    replica_label: String,
}

/// A request in which at least one series matched.
#[derive(Debug, Default)]
pub struct SplitRequest {
    /// The metadata, and the series that no rule consumed.
    pub passed: Vec<u8>,
    /// The counts of `passed`.
    pub written: Written,
    /// The matched series.
    pub entries: Entries,
}

/// The part that a series has in its group.
struct SeriesRole {
    aggregation: Aggregation,
    member: Member,
    /// The end of the metric name that follows the family's name.
    ending: &'static [u8],
}

/// Buffers that are reused for each entry.
#[derive(Default)]
struct EntryBuffers {
    output_labels: Vec<u8>,
    /// `output_labels` with [`OUTPUT_LABEL`], for the entries that need it.
    distinct_labels: Vec<u8>,
    group: Vec<u8>,
    source: Vec<u8>,
    /// The rule and the name's ending for which the buffers were filled.
    filled_for: (usize, &'static [u8]),
    /// The state after each leading label that the current series shares with the buffers.
    checkpoints: Vec<LabelCheckpoint>,
}

impl EntryBuffers {
    /// An output must not continue the series of an input, whose value is unrelated to its own.
    fn entry_labels(&mut self, rule: &Rule) -> &[u8] {
        if !self.source.is_empty() || !rule.suffix.is_empty() {
            return &self.output_labels;
        }
        self.distinct_labels.clear();
        write_with_output_label(&mut self.distinct_labels, &self.output_labels);
        &self.distinct_labels
    }
}

/// The lengths of the [`EntryBuffers`] and the replica after some labels.
#[derive(Clone, Copy, Default)]
struct LabelCheckpoint {
    output_labels: usize,
    group: usize,
    source: usize,
    replica: u16,
}

impl RuleSet {
    /// Indexes rules. `replica_label` is empty if there are no HA pairs.
    ///
    /// # Errors
    /// If the regular expressions are too large.
    pub fn new(rules: Vec<Rule>, replica_label: String) -> Result<Self, regex::Error> {
        Ok(Self {
            index: RuleIndex::new(&rules)?,
            ids: rules
                .iter()
                .map(|rule| xxh3_64_with_seed(replica_label.as_bytes(), rule.id()))
                .collect(),
            rules,
            replica_label,
        })
    }

    /// The IDs of the rules.
    pub fn ids(&self) -> &[RuleId] {
        &self.ids
    }

    /// Whether a rule that selects by name consumes series of this metric, for any tenant.
    pub fn consumes_metric(&self, name: &str) -> bool {
        self.rules.iter().any(|rule| rule.consumes_metric(name))
    }

    /// Like [`RuleSet::consumes_metric`], for one tenant. The tenant `*` stands for all.
    pub fn consumes_metric_of(&self, name: &str, tenant: &str) -> bool {
        let mut rules = self.rules.iter();
        rules.any(|rule| rule.covers_tenant(tenant) && rule.consumes_metric(name))
    }

    /// The position of the rule that has produced an entry.
    pub fn position_of(&self, entry: SeriesView<'_>) -> Option<usize> {
        let rule = EntryHeader::read(entry)?.rule;
        self.ids.iter().position(|id| *id == rule)
    }

    /// The same rules, without those that `is_kept` rejects.
    ///
    /// # Errors
    /// As [`RuleSet::new`].
    pub fn subset(&self, is_kept: impl Fn(RuleId) -> bool) -> Result<Self, regex::Error> {
        let kept = self
            .rules
            .iter()
            .zip(&self.ids)
            .filter(|(_, id)| is_kept(**id));
        let rules = kept.map(|(rule, _)| rule.clone()).collect();
        Self::new(rules, self.replica_label.clone())
    }

    /// Whether both sets treat every series alike.
    pub fn is_equivalent_to(&self, other: &Self) -> bool {
        let mut pairs = self.rules.iter().zip(&other.rules);
        self.ids == other.ids && pairs.all(|(one, other)| one.keep_input == other.keep_input)
    }

    /// Applies the rules to a validated request. Returns `None` if no series matches.
    pub fn split(
        &self,
        tenant: &str,
        body: &[u8],
        now: i64,
        history: &SplitHistory,
    ) -> Option<SplitRequest> {
        self.split_observed(tenant, body, now, history, |_, _| {})
    }

    /// Like [`RuleSet::split`], and reports each series that a rule consumes.
    pub(crate) fn split_observed<'a>(
        &self,
        tenant: &str,
        body: &'a [u8],
        now: i64,
        history: &SplitHistory,
        mut on_consumed: impl FnMut(SeriesView<'a>, &EntryHeader),
    ) -> Option<SplitRequest> {
        let accepted_at = history.advance_clock(now);
        let mut names = history.read_names();
        let tenant_hash = xxh3_64(tenant.as_bytes());
        let mut split = SplitRequest::default();
        let mut buffers = EntryBuffers::default();
        let mut candidates = Vec::new();
        let mut last_matches = self.index.create_cache();
        let mut labels = Vec::new();
        let mut previous_labels: &[u8] = &[];
        let mut copied_until = 0;

        let mut fields = Fields::new(body);
        while let Some(field) = fields.next() {
            let (1, Value::Bytes(message)) = (field.number, field.value) else {
                split.written.metadata += u64::from(field.number == 3);
                continue;
            };
            self.index
                .find_candidates(message, &mut last_matches, &mut candidates);
            if candidates.is_empty() {
                continue;
            }

            let whole = series(field.raw).next()?;
            let (encoded_labels, samples) = whole.split_labels();
            let shared = update_labels(&mut labels, previous_labels, encoded_labels.encoded());
            previous_labels = encoded_labels.encoded();
            buffers.checkpoints.truncate(shared);

            for &position in &candidates {
                let rule = &self.rules[position];
                if !rule.selects(tenant, &labels, self.index.indexed_matchers[position]) {
                    continue;
                }
                let name = || {
                    xxh3_64_with_seed(
                        value_of(&labels, NAME),
                        tenant_hash ^ rule.aggregation as u64,
                    )
                };
                let Some(role) = SeriesRole::classify(rule.aggregation, &labels, samples) else {
                    names.record(name(), NameHandling::Skipped);
                    continue;
                };

                if split.entries.body.is_empty() {
                    split.entries.body.reserve(body.len() - fields.offset());
                }
                let header = self.describe(
                    position,
                    &role,
                    tenant_hash,
                    accepted_at,
                    &labels,
                    &mut buffers,
                );
                split.entries.push(
                    &header,
                    buffers.entry_labels(rule),
                    samples.bytes(),
                    samples.items(),
                );

                if !rule.keep_input && role.is_exclusive(samples, name, &mut names) {
                    let start = fields.offset() - field.raw.len();
                    split.passed.extend_from_slice(&body[copied_until..start]);
                    copied_until = fields.offset();
                    on_consumed(whole, &header);
                    break;
                }
            }
        }

        names.publish();
        if split.entries.body.is_empty() {
            return None;
        }

        split.passed.extend_from_slice(&body[copied_until..]);
        for passed in series(&split.passed) {
            split.written += passed.survey().0;
        }
        Some(split)
    }

    /// Returns the header of an entry, and leaves its labels in `buffers`.
    fn describe(
        &self,
        position: usize,
        role: &SeriesRole,
        tenant_hash: u64,
        accepted_at: i64,
        labels: &[RawLabel<'_>],
        buffers: &mut EntryBuffers,
    ) -> EntryHeader {
        let rule = &self.rules[position];
        let EntryBuffers {
            output_labels,
            group,
            source,
            filled_for,
            checkpoints,
            ..
        } = buffers;
        if *filled_for != (position, role.ending) {
            *filled_for = (position, role.ending);
            checkpoints.clear();
        }

        let shared = checkpoints.last().copied().unwrap_or_default();
        output_labels.truncate(shared.output_labels);
        source.truncate(shared.source);
        group.truncate(shared.group);
        if group.is_empty() {
            // All gauge functions share a key, so that a change of function keeps the inputs.
            group.push((role.aggregation as u8).min(Aggregation::Sum as u8));
        }

        let mut replica = shared.replica;
        for label in &labels[checkpoints.len()..] {
            if label.name == NAME {
                let start = group.len();
                group.extend_from_slice(&label.value[..label.value.len() - role.ending.len()]);
                group.extend_from_slice(rule.suffix.as_bytes());
                group.extend_from_slice(role.ending);
                write_label(output_labels, NAME, &group[start..]);
                if role.aggregation == Aggregation::Histogram {
                    group.truncate(group.len() - role.ending.len());
                }
            } else if label.name == self.replica_label.as_bytes() {
                replica = xxh3_64(label.value) as u16;
            } else if label.name == b"le" && role.member.bound().is_some() {
                output_labels.extend_from_slice(label.encoded);
            } else if label.name == b"le"
                || (rule.grouping.keeps(label.name) && label.name != OUTPUT_LABEL)
            {
                output_labels.extend_from_slice(label.encoded);
                group.extend_from_slice(label.encoded);
            } else {
                source.extend_from_slice(label.encoded);
            }
            checkpoints.push(LabelCheckpoint {
                output_labels: output_labels.len(),
                group: group.len(),
                source: source.len(),
                replica,
            });
        }

        EntryHeader {
            group: xxh3_64_with_seed(group, tenant_hash),
            source: if role.aggregation.is_gauge() {
                xxh3_64(source) ^ u64::from(replica)
            } else {
                xxh3_64(source)
            },
            member: role.member,
            rule: self.ids[position],
            accepted_at,
            replica,
            aggregation: role.aggregation,
        }
    }
}

impl SeriesRole {
    /// Returns false for staleness markers and exemplars that may belong to a skipped series.
    fn is_exclusive(
        &self,
        samples: SeriesView<'_>,
        name: impl Fn() -> u64,
        names: &mut NameLookup<'_>,
    ) -> bool {
        if self.member != Member::NATIVE {
            return names.is_empty()
                || names.get(name()) != Some(NameHandling::Skipped)
                || has_values(samples);
        }
        if has_values(samples) {
            names.record(name(), NameHandling::AggregatedAsNative);
            return true;
        }
        names.get(name()).map_or(samples.items() == 0, |handling| {
            handling == NameHandling::AggregatedAsNative
        })
    }

    /// Returns `None` if a rule of this type cannot aggregate the series.
    fn classify(
        aggregation: Aggregation,
        labels: &[RawLabel<'_>],
        samples: SeriesView<'_>,
    ) -> Option<Self> {
        let role = |member, ending| {
            Some(Self {
                aggregation,
                member,
                ending,
            })
        };
        if !value_of(labels, b"quantile").is_empty() {
            return None;
        }
        if let Some(histogram) = samples.histograms().next() {
            let is_supported =
                aggregation == Aggregation::Histogram && !is_gauge_histogram(histogram);
            return role(Member::NATIVE, b"").filter(|_| is_supported);
        }
        if aggregation != Aggregation::Histogram {
            return role(Member::VALUE, b"");
        }

        let name = value_of(labels, NAME);
        if name.ends_with(b"_bucket") {
            role(
                Member::bucket(parse_float(value_of(labels, b"le"))?)?,
                b"_bucket",
            )
        } else if name.ends_with(b"_sum") {
            role(Member::SUM, b"_sum")
        } else if name.ends_with(b"_count") {
            role(Member::COUNT, b"_count")
        } else if name.ends_with(b"_created") {
            Some(Self {
                aggregation: Aggregation::Min,
                member: Member::VALUE,
                ending: b"_created",
            })
        } else if samples.samples().all(|sample| is_stale(sample.value)) {
            // The exemplars and staleness markers of a native histogram can arrive without it.
            role(Member::NATIVE, b"")
        } else {
            None
        }
    }
}

pub(crate) fn has_values(series: SeriesView<'_>) -> bool {
    series.samples().any(|sample| !is_stale(sample.value))
        || series
            .histograms()
            .any(|histogram| !is_stale(histogram.sum()))
}

fn is_gauge_histogram(histogram: HistogramView<'_>) -> bool {
    const RESET_HINT: u32 = 14;
    const GAUGE: Value<'_> = Value::Varint(3);
    Fields::new(histogram.encoded()).any(|field| field.number == RESET_HINT && field.value == GAUGE)
}
