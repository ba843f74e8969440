//! Rebuilds the window around the requests in flight, so that a slow one does not delay the others.
//! The reader skips their records, and they return to their places as it passes them.

use super::{RequestWindow, WindowBody, WindowRequest};

impl WindowRequest {
    fn records_in_flight(&self) -> &[wal::Position] {
        match &self.body {
            WindowBody::InFlight(records) => records,
            WindowBody::Loaded(_) | WindowBody::Unloaded(_) => &[],
        }
    }
}

impl RequestWindow<'_> {
    /// Empties the window for a reader that was rewound.
    pub(in crate::delivery::consumer) fn keep_in_flight(&mut self) {
        let mut carried = std::mem::take(&mut self.requests);
        carried.append(&mut self.carried);
        carried.retain(WindowRequest::is_in_flight);
        *self = Self::new(self.consumer);
        self.last_carried = carried
            .iter()
            .filter_map(|request| request.records_in_flight().last().copied())
            .max();
        self.carried = carried;
    }

    /// Whether a record that was read again is in flight.
    pub(super) fn is_carried(&self, record: wal::Position) -> bool {
        let mut requests = self.requests.iter().chain(&self.carried);
        self.last_carried >= Some(record)
            && requests.any(|request| request.records_in_flight().binary_search(&record).is_ok())
    }

    /// Returns the carried requests that begin before this record to the window.
    pub(super) fn readmit_before(&mut self, record: wal::Position) {
        if self
            .carried
            .front()
            .is_none_or(|request| request.first >= record)
        {
            return;
        }
        let count = self
            .carried
            .partition_point(|request| request.first < record);
        for mut request in self.carried.drain(..count) {
            request.read_before = self.read;
            self.read += request.size;
            self.requests.push_back(request);
        }
        self.reindex();
    }

    /// Records that a request is no longer in flight. Returns whether it has a place in the window.
    pub(in crate::delivery::consumer) fn end_attempt(&mut self, first: wal::Position) -> bool {
        let Some(index) = self.index_of(first) else {
            self.carried.retain(|request| request.first != first);
            return false;
        };
        let request = &mut self.requests[index];
        if let WindowBody::InFlight(records) = &request.body {
            request.body = WindowBody::Unloaded(records.clone());
        }
        true
    }
}
