//! Finds the earlier requests that data must not pass.

use protos::Signal;

use super::{RequestWindow, WindowRequest, find_request, order::OrderKeys};
use crate::delivery::{PayloadFormat, consumer::QueueConsumer};

impl RequestWindow<'_> {
    /// Brings the blockers of all requests up to date.
    pub(super) fn index_keys(&mut self) {
        if std::mem::replace(&mut self.is_indexed, true) || !self.format.is_ordered() {
            return;
        }
        for index in 0..self.requests.len() {
            let hashes = self.requests[index].keys.take_hashes();
            if !hashes.is_empty() {
                self.add_hashes(index, &hashes);
            }
        }
    }

    /// Makes a request the last holder of these series or streams.
    pub(super) fn add_hashes(&mut self, index: usize, hashes: &[u64]) {
        if self.holders.len() + hashes.len() > self.holders.capacity() {
            self.holders
                .retain(|_, holder| find_request(&self.requests, *holder).is_some());
            self.holders.reserve(self.holders.len() + hashes.len());
        }

        let first = self.requests[index].first;
        let previous = hashes
            .iter()
            .filter_map(|hash| self.holders.insert(*hash, first));
        for blocker in sorted_set(previous) {
            if let Some(earlier) = self.index_of(blocker).filter(|other| *other < index) {
                self.add_blocker(index, earlier);
            }
        }
        self.requests[index].hashes.extend_from_slice(hashes);
    }

    /// Finds all blockers again, after series or streams have left or entered the index.
    pub(super) fn reindex(&mut self) {
        self.holders.clear();
        for index in 0..self.requests.len() {
            let request = &mut self.requests[index];
            request.blockers.clear();
            request.is_held = false;
            let mut hashes = std::mem::take(&mut request.hashes);
            if self.format.is_ordered() {
                hashes.extend(request.keys.take_hashes());
            }
            self.add_hashes(index, &hashes);
        }
    }

    fn add_blocker(&mut self, index: usize, earlier: usize) {
        let earlier = &mut self.requests[earlier];
        // Its batch timeout would delay the later request too.
        earlier.batch = None;
        let (blocker, holds) = (earlier.first, earlier.holds_followers());

        let request = &mut self.requests[index];
        request.is_held |= holds;
        if !request.blockers.contains(&blocker) {
            request.blockers.push(blocker);
        }
    }

    /// The indexes of the last requests that have any of these series or streams, ascending.
    pub(super) fn find_holders(&mut self, hashes: &[u64]) -> Vec<usize> {
        self.index_keys();
        let holders = sorted_set(
            hashes
                .iter()
                .filter_map(|hash| self.holders.get(hash).copied()),
        );
        holders
            .into_iter()
            .filter_map(|holder| self.index_of(holder))
            .collect()
    }

    pub(super) fn update_held(&mut self) {
        for index in 0..self.requests.len() {
            let blockers = self.requests[index].blockers.iter();
            let is_held = blockers
                .filter_map(|blocker| self.index_of(*blocker))
                .any(|earlier| self.requests[earlier].holds_followers());
            self.requests[index].is_held = is_held;
        }
    }

    /// Makes a request wait for an earlier one that it could make too old for the backend.
    pub(super) fn block_if_far_ahead(&mut self, index: usize) {
        let mut earlier = self.requests.range_mut(..=index);
        let outdated = earlier.next_back().and_then(|request| {
            earlier.rposition(|other| other.is_outdated_by(&mut request.keys, self.consumer))
        });
        if let Some(outdated) = outdated {
            self.add_blocker(index, outdated);
        }
    }
}

impl WindowRequest {
    pub(super) fn holds_followers(&self) -> bool {
        self.has_failed || self.is_held
    }

    /// Whether this data could become too old if newer data passed it. The timestamps of samples are
    /// compared only if they are delayed, so that a healthy queue forwards them without decompression.
    pub(super) fn is_outdated_by(
        &mut self,
        newer: &mut OrderKeys,
        consumer: &QueueConsumer,
    ) -> bool {
        let sender = &consumer.sender;
        let is_delayed = || self.has_failed || sender.health.was_delayed(self.first);
        let is_at_risk = match sender.payload_format {
            PayloadFormat::Otlp(Signal::Logs) if !consumer.settings.accepts_out_of_order => {
                // In both directions, or else a retry could overlap older lines that have passed it.
                return newer.is_far_ahead_of(&mut self.keys) || self.keys.is_far_ahead_of(newer);
            }
            PayloadFormat::Otlp(Signal::Logs) => !self.blockers.is_empty() || is_delayed(),
            format => format.has_series() && (!self.is_in_flight() || is_delayed()),
        };
        is_at_risk && newer.is_far_ahead_of(&mut self.keys)
    }
}

/// Neighbouring series usually have the same holder, so few positions are left to sort.
fn sorted_set(positions: impl Iterator<Item = wal::Position>) -> Vec<wal::Position> {
    let mut set = Vec::new();
    for position in positions {
        if set.last() != Some(&position) {
            set.push(position);
        }
    }
    set.sort_unstable();
    set.dedup();
    set
}
