//! Counts and samples the batches of one round.
//!
//! A batch's chance of being sampled depends only on its size, never on its time in the round, so
//! periodic senders cause no bias. There are two samples, because services are about ten times
//! cheaper to find than metrics and labels:
//!
//! - Services are counted as the batches pass, in all of them if the budget allows.
//! - A priority sample (Duffield, Lund and Thorup) is kept, and broken down after the round.

use std::{collections::HashMap, mem, sync::Arc};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    DataModel, GroupSums, GroupTotals, LabelSavings, UsageDimension, UsageKey,
    breakdown::{self, GROUPS_MAX},
};
use crate::{
    batch::{OtlpPayload, Payload, PrometheusPayload, Signal, Tenant},
    graph::{SentBatch, TenantAmount},
};

/// The bytes per component and round in which services are counted.
const SCAN_BYTES: f64 = 6.0 * 1_048_576.0;

/// What a smaller batch is charged against [`SCAN_BYTES`].
const SCAN_BATCH_BYTES_MIN: f64 = 8192.0;

/// Services are always counted in a batch that has one part in this many of a round's bytes.
const SCAN_PARTS: f64 = 8.0;

/// The bytes and batches per component and round that are broken down. Counting services uses up to
/// half of the bytes.
const SAMPLE_BYTES: f64 = 1_048_576.0;
const SAMPLE_BATCHES_MAX: usize = 160;

/// A smaller payload is copied, because it may be a slice of a large buffer.
const COPIED_BYTES_MAX: u64 = 64 << 10;

/// The number of metrics in a sample whose possible savings are kept. Each takes several kilobytes.
const SAVINGS_MAX: usize = 60;

/// The rounds without data after which a destination's share of the budget is released.
const IDLE_ROUNDS_MAX: u32 = 20;

/// The destinations and signals of a component, which share its budget.
#[derive(Debug, Default)]
pub(super) struct ComponentRound {
    samplers: Vec<DestinationSampler>,
    /// The state of the random numbers.
    draws: u64,
}

#[derive(Debug)]
struct DestinationSampler {
    round: DestinationRound,
    /// The charged bytes of this round so far.
    offered_bytes: f64,
    /// The charged bytes of recent rounds.
    expected_bytes: f64,
    idle_rounds: u32,
}

/// One signal of one destination in one round.
#[derive(Debug)]
pub(super) struct DestinationRound {
    destination: Arc<str>,
    signal: Signal,
    /// The items and bytes of each tenant.
    tenants: HashMap<Tenant, (u64, u64)>,
    /// The services of the scanned batches, weighted by the inverse of their probability.
    services: GroupSums,
    has_unscanned: bool,
    sample: Vec<SampledBatch>,
    /// The highest priority of a batch that is not in the sample.
    threshold: f64,
}

#[derive(Clone, Debug)]
struct SampledBatch {
    priority: f64,
    bytes: f64,
    payload: Payload,
    /// Only Loki streams have several tenants, and no aggregation is proposed for them.
    tenant: Option<Tenant>,
}

/// The samples that a batch is chosen for.
#[derive(Clone, Copy)]
pub(super) struct BatchPlan {
    scan_weight: Option<f64>,
    priority: Option<f64>,
}

/// What is kept of a batch until it is committed.
pub(super) struct ObservedBatch {
    destination: Arc<str>,
    signal: Signal,
    tenants: Vec<TenantAmount>,
    services: Option<(GroupSums, f64)>,
    sampled: Option<SampledBatch>,
}

/// The totals of a [`DestinationRound`].
pub(super) struct RoundTotals {
    pub(super) destination: Arc<str>,
    pub(super) sums: Vec<(UsageKey, GroupTotals)>,
    pub(super) signal: Signal,
    pub(super) are_services_sampled: bool,
    pub(super) are_details_sampled: bool,
}

fn bytes_of(tenants: &[TenantAmount]) -> u64 {
    tenants.iter().map(|amount| amount.bytes).sum()
}

fn retained_copy(payload: &Payload, bytes: u64) -> Payload {
    match payload {
        _ if bytes > COPIED_BYTES_MAX => payload.clone(),
        Payload::Otlp(otlp) => {
            let body = Bytes::copy_from_slice(&otlp.bytes().unwrap_or_default());
            Payload::Otlp(OtlpPayload::plain(otlp.signal(), otlp.items(), body))
        }
        Payload::Prometheus(series) => {
            let body = Bytes::copy_from_slice(series.body());
            Payload::Prometheus(PrometheusPayload::new(body, series.written()))
        }
        _ => payload.clone(),
    }
}

impl ObservedBatch {
    pub(super) fn new(batch: SentBatch<'_>, plan: BatchPlan) -> Self {
        let (signal, bytes) = (batch.payload.signal(), bytes_of(&batch.tenants));
        let scan = |weight| (breakdown::measure_services(batch.payload), weight);
        Self {
            destination: batch.destination.clone(),
            signal,
            services: plan.scan_weight.map(scan),
            sampled: plan.priority.map(|priority| SampledBatch {
                priority,
                bytes: bytes.max(1) as f64,
                payload: retained_copy(batch.payload, bytes),
                tenant: batch.tenants.first().map(|amount| amount.tenant.clone()),
            }),
            tenants: batch.tenants,
        }
    }
}

impl ComponentRound {
    /// Returns a pseudorandom number above 0, and up to 1.
    fn draw(&mut self) -> f64 {
        self.draws += 1;
        (xxh3_64(&self.draws.to_le_bytes()) as f64 + 1.0) / u64::MAX as f64
    }

    /// Returns a destination's sampler, and the number of samplers that share the budget.
    fn sampler(
        &mut self,
        destination: &Arc<str>,
        signal: Signal,
    ) -> (&mut DestinationSampler, usize) {
        let position = self.samplers.iter().position(|sampler| {
            sampler.round.signal == signal && sampler.round.destination == *destination
        });
        let position = position.unwrap_or_else(|| {
            self.samplers.push(DestinationSampler {
                round: DestinationRound::new(destination.clone(), signal),
                offered_bytes: 0.0,
                expected_bytes: 0.0,
                idle_rounds: 0,
            });
            self.samplers.len() - 1
        });
        let sharers = self.samplers.len();
        (&mut self.samplers[position], sharers)
    }

    /// Chooses the samples for a batch.
    pub(super) fn plan(&mut self, batch: &SentBatch<'_>) -> BatchPlan {
        let (scan_draw, sample_draw) = (self.draw(), self.draw());
        let (sampler, sharers) = self.sampler(batch.destination, batch.payload.signal());
        let bytes = bytes_of(&batch.tenants).max(1) as f64;

        let charged = bytes.max(SCAN_BATCH_BYTES_MIN);
        sampler.offered_bytes += charged;
        let total = sampler.expected_bytes.max(sampler.offered_bytes);
        let budget = (SCAN_BYTES / sharers as f64).max(SCAN_PARTS * charged);
        let probability = (budget / total).min(1.0);

        let priority = bytes / sample_draw;
        BatchPlan {
            scan_weight: (scan_draw <= probability).then(|| 1.0 / probability),
            priority: (priority > sampler.round.threshold).then_some(priority),
        }
    }

    /// Counts a committed batch.
    pub(super) fn add(&mut self, batch: &ObservedBatch) {
        let (sampler, sharers) = self.sampler(&batch.destination, batch.signal);
        let round = &mut sampler.round;
        for amount in &batch.tenants {
            let (items, bytes) = round.tenants.entry(amount.tenant.clone()).or_default();
            *items += amount.items;
            *bytes += amount.bytes;
        }

        round.has_unscanned |= batch.services.is_none();
        if let Some((services, weight)) = &batch.services {
            round.has_unscanned |= *weight > 1.0;
            for (key, sum) in services {
                if let Some(known) = round.services.get_mut(key) {
                    known.add(sum, *weight);
                } else if round.services.len() < GROUPS_MAX {
                    round
                        .services
                        .entry(key.clone())
                        .or_default()
                        .add(sum, *weight);
                }
            }
        }

        if let Some(sampled) = &batch.sampled
            && sampled.priority > round.threshold
        {
            let share = 1.0 / sharers as f64;
            let scanned = (sampler.offered_bytes / (SCAN_BYTES * share)).min(1.0);
            let bytes_max = SAMPLE_BYTES * share * (1.0 - scanned / 2.0);
            round.sample.push(sampled.clone());
            round.trim_sample(bytes_max, sharers);
        }
    }

    /// Moves the rounds that have data to `finished`. Returns whether any destination is in use.
    pub(super) fn finish(&mut self, finished: &mut Vec<DestinationRound>) -> bool {
        self.samplers.retain_mut(|sampler| {
            let offered_bytes = mem::take(&mut sampler.offered_bytes);
            if sampler.round.tenants.is_empty() {
                sampler.idle_rounds += 1;
                return sampler.idle_rounds < IDLE_ROUNDS_MAX;
            }
            sampler.idle_rounds = 0;
            sampler.expected_bytes = offered_bytes.max(sampler.expected_bytes / 2.0);
            let next =
                DestinationRound::new(sampler.round.destination.clone(), sampler.round.signal);
            finished.push(mem::replace(&mut sampler.round, next));
            true
        });
        !self.samplers.is_empty()
    }
}

impl DestinationRound {
    fn new(destination: Arc<str>, signal: Signal) -> Self {
        Self {
            destination,
            signal,
            tenants: HashMap::new(),
            services: HashMap::new(),
            has_unscanned: false,
            sample: Vec::new(),
            threshold: 0.0,
        }
    }

    /// Removes the batches with the lowest priority until the sample fits its budget.
    fn trim_sample(&mut self, bytes_max: f64, sharers: usize) {
        let batches_min = if sharers > 2 { 1 } else { 2 };
        while self.sample.len() > batches_min
            && (self.sample.len() > SAMPLE_BATCHES_MAX / sharers
                || self.sampled_bytes() as f64 > bytes_max)
        {
            let priorities = self.sample.iter().map(|batch| batch.priority).enumerate();
            if let Some((index, priority)) = priorities.min_by(|a, b| a.1.total_cmp(&b.1)) {
                self.sample.swap_remove(index);
                self.threshold = priority;
            }
        }
    }

    /// The bytes that [`Self::measure`] reads.
    pub(super) fn sampled_bytes(&self) -> usize {
        self.sample.iter().map(|batch| batch.bytes as usize).sum()
    }

    /// Breaks the sample down, and scales both samples to the exact totals.
    pub(super) fn measure(self) -> RoundTotals {
        let mut sampled = GroupSums::new();
        for batch in &self.sample {
            let weight = (self.threshold / batch.bytes).max(1.0);
            for (key, mut sum) in breakdown::measure_batch(&batch.payload) {
                if let Some(tenant) = &batch.tenant {
                    sum.savings.attribute_to(tenant.as_str());
                }
                sampled.entry(key).or_default().add(&sum, weight);
            }
        }
        retain_largest_savings(&mut sampled);
        let (sampled_services, details): (GroupSums, GroupSums) = sampled
            .into_iter()
            .partition(|(key, _)| matches!(key.kind, UsageDimension::Service(_)));

        let items: u64 = self.tenants.values().map(|(items, _)| items).sum();
        let bytes: u64 = self.tenants.values().map(|(_, bytes)| bytes).sum();
        // Every item belongs to one service. The bytes outside of the items, such as metric
        // metadata, are divided in proportion.
        let scale_of = |services: &GroupSums| {
            let ratio = |exact: u64, part: fn(&GroupTotals) -> f64| {
                let estimated: f64 = services.values().map(part).sum();
                if estimated > 0.0 {
                    exact as f64 / estimated
                } else {
                    1.0
                }
            };
            (ratio(items, |sum| sum.items), ratio(bytes, |sum| sum.bytes))
        };
        let details_scale = scale_of(&sampled_services);
        let are_details_sampled = self.threshold > 0.0;
        let services = if self.services.is_empty() || (self.has_unscanned && !are_details_sampled) {
            sampled_services
        } else {
            self.services
        };
        let services_scale = scale_of(&services);

        let mut sums = Vec::with_capacity(self.tenants.len() + services.len() + details.len());
        for (tenant, (items, bytes)) in self.tenants {
            // A tenant has no rule that depends on the data model, so all its data shares one key.
            let key = UsageKey {
                signal: self.signal,
                form: DataModel::Otlp,
                kind: UsageDimension::Tenant,
                name: tenant.as_str().into(),
            };
            sums.push((key, GroupTotals::new(items, bytes)));
        }
        for (groups, scale) in [(services, services_scale), (details, details_scale)] {
            sums.extend(groups.into_iter().map(|(key, mut sum)| {
                sum.items *= scale.0;
                sum.bytes *= scale.1;
                (key, sum)
            }));
        }
        RoundTotals {
            destination: self.destination,
            sums,
            signal: self.signal,
            are_services_sampled: self.has_unscanned && are_details_sampled,
            are_details_sampled,
        }
    }
}

fn retain_largest_savings(sums: &mut GroupSums) {
    let mut ranked: Vec<_> = sums
        .values_mut()
        .map(|sum| (sum.savings.retain_worthwhile(), sum))
        .collect();
    ranked.sort_by_key(|(saving, _)| std::cmp::Reverse(*saving));
    for (_, sum) in ranked.into_iter().skip(SAVINGS_MAX) {
        sum.savings = LabelSavings::default();
    }
}
