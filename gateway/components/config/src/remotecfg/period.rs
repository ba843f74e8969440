//! Summarises the snapshots of one period.

use std::collections::{BTreeMap, BTreeSet};

use engine::batch::Signal;

use super::snapshot::DeliverySnapshot;

/// How one configuration behaved during a period.
#[derive(Clone, Debug, Default)]
pub(super) struct PeriodSummary {
    pub(super) seconds: f64,
    /// Indexed like [`Signal::ALL`].
    pub(super) signals: [SignalSummary; Signal::ALL.len()],
    /// The messages of the components that ended the period unhealthy, by ID.
    pub(super) unhealthy: BTreeMap<String, String>,
    pub(super) notices: BTreeSet<String>,
}

/// The rates of one signal, in items per second.
#[derive(Clone, Debug, Default)]
pub(super) struct SignalSummary {
    /// New items that were delivered or queued. An outage and its catch-up do not change this.
    pub(super) volume: f64,
    /// The delivered part of the volume.
    pub(super) delivered: f64,
    pub(super) lost: f64,
    /// A message for each destination that queues this signal without delivering it.
    pub(super) stalls: BTreeMap<String, String>,
}

impl PeriodSummary {
    pub(super) fn new(snapshots: &[DeliverySnapshot]) -> Self {
        let [first, .., last] = snapshots else {
            return Self::default();
        };
        // The first half includes the start of components, and requests of their predecessors.
        let second_half = &snapshots[(snapshots.len() - 1) / 2..];
        let seconds = (last.time - first.time).as_secs_f64().max(f64::EPSILON);
        let rate = |from: u64, to: u64| to.saturating_sub(from) as f64 / seconds;

        let signals = Signal::ALL.map(|signal| {
            let (delivered_before, queued_before) = sum_queues(first, signal);
            let (delivered, queued) = sum_queues(last, signal);
            let volume = rate(delivered_before + queued_before, delivered + queued);
            SignalSummary {
                volume,
                delivered: rate(delivered_before, delivered).min(volume),
                lost: rate(first.lost[signal as usize], last.lost[signal as usize]),
                stalls: find_stalls(&second_half[0], last, signal),
            }
        });

        // A component that keeps failing is briefly healthy after each restart.
        let mut unhealthy = last.unhealthy.clone();
        for (id, message) in second_half.iter().flat_map(|snapshot| &snapshot.unhealthy) {
            let times = second_half
                .iter()
                .filter(|snapshot| snapshot.unhealthy.contains_key(id));
            if times.count() * 2 > second_half.len() {
                unhealthy.insert(id.clone(), message.clone());
            }
        }
        Self {
            seconds,
            signals,
            unhealthy,
            notices: last.notices.clone(),
        }
    }

    pub(super) fn first_stall(&self) -> Option<&String> {
        self.signals
            .iter()
            .find_map(|signal| signal.stalls.values().next())
    }
}

/// The delivered and the queued items of a signal.
fn sum_queues(snapshot: &DeliverySnapshot, signal: Signal) -> (u64, u64) {
    let queues = snapshot.queues.iter().filter(|(key, _)| key.1 == signal);
    queues.fold((0, 0), |(delivered, queued), (_, totals)| {
        (delivered + totals.delivered, queued + totals.queued)
    })
}

/// Checks each destination separately, because a working one would hide a broken one in a sum.
fn find_stalls(
    from: &DeliverySnapshot,
    to: &DeliverySnapshot,
    signal: Signal,
) -> BTreeMap<String, String> {
    let stalls = to.destinations.iter().filter_map(|destination| {
        let key = (destination.clone(), signal);
        let now = to.queues.get(&key)?;
        let before = from.queues.get(&key).cloned().unwrap_or_default();
        let is_overdue = now.queued > 0 && (before.queued > 0 || now.failure.is_some());
        (is_overdue && now.delivered == before.delivered).then(|| {
            let cause = now.failure.as_deref().unwrap_or("no request has completed");
            let message = format!("{destination} queues {signal} without delivering them: {cause}");
            (destination.clone(), message)
        })
    });
    stalls.collect()
}
