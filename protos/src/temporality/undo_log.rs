//! Records the changes of a request, in case it is refused.

use crate::series_map::SeriesMap;

/// The changes that a request made to its series.
#[derive(Debug)]
pub(super) struct UndoLog<C> {
    /// Each change, with the end of its series key in `keys`.
    changes: Vec<(usize, C)>,
    keys: Vec<u8>,
}

impl<C> UndoLog<C> {
    /// Reserves enough for the points of a small request, which would spend most on growing.
    pub(super) fn for_request(body: &[u8]) -> Self {
        const RESERVED_BYTES_MAX: usize = 32 << 10;
        const POINT_BYTES: usize = 64;

        let bytes = body.len().min(RESERVED_BYTES_MAX);
        Self {
            changes: Vec::with_capacity(bytes / POINT_BYTES),
            keys: Vec::with_capacity(bytes),
        }
    }

    #[inline]
    pub(super) fn push(&mut self, key: &[u8], change: C) {
        self.keys.extend_from_slice(key);
        self.changes.push((self.keys.len(), change));
    }

    /// Calls `undo_change` for each change whose series still exists, newest first.
    pub(super) fn undo<S>(
        mut self,
        series: &mut SeriesMap<Box<S>>,
        undo_change: impl Fn(&mut S, C),
    ) {
        while let Some((key_end, change)) = self.changes.pop() {
            let key_start = self.changes.last().map_or(0, |(end, _)| *end);
            if let Some(state) = series.find(&self.keys[key_start..key_end]) {
                undo_change(state, change);
            }
        }
    }
}

impl<C> Default for UndoLog<C> {
    fn default() -> Self {
        Self::for_request(&[])
    }
}
