//! Counts the data that destinations have accepted for each tenant.

use std::{collections::HashSet, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    DestinationUsage, SeriesSketch, TenantRegistry, TenantUsage,
    registry::{OTHER, TenantState},
    series_sketch::ExpiringSketch,
    usage_counters::UsageTotal,
};
use crate::batch::{Signal, SignalUsage, Tenant};

/// The name under which usage adds up the destinations that no longer exist.
pub const REMOVED_DESTINATIONS: &str = "(removed)";

/// A tenant's active series, in a form that can be merged with those on other nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TenantSeries {
    /// The series that count towards the tenant's limit.
    pub admitted: SeriesSketch,
    /// The series that belong to the tenant, from all sources.
    pub received: SeriesSketch,
    /// Whether `received` includes series that went to another tenant after they were queued.
    pub includes_reassigned: bool,
    /// The series that each destination has accepted.
    pub sent: Vec<(Arc<str>, SeriesSketch)>,
}

impl TenantSeries {
    /// Adds the series of another node.
    pub fn merge(&mut self, other: Self) {
        self.admitted.merge(&other.admitted);
        self.received.merge(&other.received);
        self.includes_reassigned |= other.includes_reassigned;
        for (destination, sketch) in other.sent {
            match self.sent.iter_mut().find(|(name, _)| *name == destination) {
                Some((_, own)) => own.merge(&sketch),
                None => self.sent.push((destination, sketch)),
            }
        }
    }

    /// The approximate length of the serialised form.
    pub fn encoded_bytes(&self) -> usize {
        let sent = self.sent.iter();
        let sent = sent.map(|(name, sketch)| name.len() + sketch.encoded_bytes());
        self.admitted.encoded_bytes() + self.received.encoded_bytes() + sent.sum::<usize>()
    }
}

impl TenantRegistry {
    /// Counts data that a destination has accepted.
    pub(crate) fn count_sent(
        &self,
        tenant: &Tenant,
        destination: &Arc<str>,
        signal: Signal,
        sent: SignalUsage,
    ) {
        let add = |usage: &mut TenantUsage| usage.sent_to(destination).add(signal, sent);
        // A processor or an exporter can assign a tenant that no receiver has seen.
        if self.labels().record(tenant, 1).as_str() == OTHER {
            add(&mut self.0.unlabelled.lock());
        }
        self.update_state(tenant, |state| {
            let total = UsageTotal::Sent(destination.clone());
            let counters = self.open_counters(state, tenant, &total, signal);
            if let Some(counters) = counters {
                counters.add(sent);
            }
            add(&mut state.usage);
        });
    }

    /// Whether series are counted for every tenant.
    pub fn counts_series(&self) -> bool {
        let policy = self.0.policy.load();
        policy.as_deref().is_some_and(|policy| policy.counts_series)
    }

    /// Marks series as active at a destination. The hashes must be uniformly distributed.
    pub(crate) fn record_sent_series(
        &self,
        tenant: &Tenant,
        destination: &Arc<str>,
        hashes: &[u64],
    ) {
        let now = self.now();
        let state = self.state(tenant);
        let sketches = &mut state.lock().sent_series;
        let known = sketches.iter().position(|(name, _)| name == destination);
        let index = known.unwrap_or_else(|| {
            sketches.push((destination.clone(), ExpiringSketch::default()));
            sketches.len() - 1
        });
        for hash in hashes {
            sketches[index].1.insert(*hash, now);
        }
    }

    /// The active series on this node of the tenant with this name, if it has any.
    pub fn series_of(&self, name: &str) -> Option<TenantSeries> {
        let tenant = Tenant::new(name).ok()?;
        let state = self.0.tenants.read().get(&tenant)?.clone();
        let state = state.lock();
        let sent = state.sent_series.iter();
        let sent = sent.map(|(name, sketch)| (name.clone(), sketch.to_sketch()));
        let limiter = state.limiter.as_ref();
        let series = TenantSeries {
            admitted: limiter.map_or_else(SeriesSketch::default, |it| it.series.to_sketch()),
            received: state.received_series.to_sketch(),
            includes_reassigned: state.series_reassigned.is_some(),
            sent: sent.collect(),
        };
        (series.encoded_bytes() > 0).then_some(series)
    }

    /// Records a number of series that the whole cluster has had at once.
    pub fn raise_peak_series(&self, name: &str, series: u64) {
        if let Ok(tenant) = Tenant::new(name)
            && self.state(&tenant).lock().usage.peak_series < series
        {
            self.update_usage(&tenant, |usage| {
                usage.peak_series = usage.peak_series.max(series);
            });
        }
    }

    /// Moves the totals of these destinations to [`REMOVED_DESTINATIONS`], because a `foreach` can
    /// create any number of names. Blocks.
    pub(crate) fn release_destinations(&self, names: &HashSet<String>) {
        let _saving = self.0.saving.lock();
        let states = self.states();
        self.remove_counters(
            &states,
            |counters| matches!(&counters.total, UsageTotal::Sent(name) if names.contains(&**name)),
        );

        let removed: Arc<str> = Arc::from(REMOVED_DESTINATIONS);
        let is_released = |sent: &DestinationUsage| names.contains(&*sent.destination);
        let release = |usage: &mut TenantUsage| {
            for sent in Vec::from_iter(usage.sent.extract_if(.., |sent| is_released(sent))) {
                usage.sent_to(&removed).merge(&sent.totals);
            }
        };
        for (tenant, state) in &states {
            let has_sent = state.lock().usage.sent.iter().any(is_released);
            if has_sent {
                self.update_usage(tenant, release);
            }
        }
        release(&mut self.0.unlabelled.lock());
    }
}

impl TenantState {
    /// Removes the series that were last seen before `cutoff`, and counts the remaining sent ones.
    pub(super) fn expire_sketches(&mut self, cutoff: u64) {
        self.received_series.expire(cutoff);
        self.series_reassigned.take_if(|time| *time < cutoff);
        self.sent_series
            .retain_mut(|(_, sketch)| sketch.expire(cutoff));
        self.sent_series.shrink_to_fit();
        for sent in &mut self.usage.sent {
            let mut sketches = self.sent_series.iter();
            let sketch = sketches.find(|(name, _)| *name == sent.destination);
            sent.series = sketch.map_or(0, |(_, sketch)| sketch.to_sketch().estimate());
        }
    }
}
