//! A queue's position in each of its streams.

use crate::index::counts::Counts;

/// A queue's position in one stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StreamCursor {
    /// The totals below the cursor.
    pub(crate) below: Counts,
    /// The totals of the dispatched records.
    pub(crate) read: Counts,
}

/// Cursors, sorted by stream ID. Most queues have one, and a `BTreeMap` allocates space for eleven.
#[derive(Debug, Default)]
pub(crate) struct StreamCursors(Vec<(u32, StreamCursor)>);

impl StreamCursors {
    pub(crate) fn get(&self, stream: &u32) -> Option<&StreamCursor> {
        let index = self.search(*stream).ok()?;
        Some(&self.0[index].1)
    }

    pub(crate) fn get_mut(&mut self, stream: &u32) -> Option<&mut StreamCursor> {
        let index = self.search(*stream).ok()?;
        Some(&mut self.0[index].1)
    }

    /// The cursor in a stream, which is created at the start of the stream if necessary.
    pub(crate) fn get_or_insert(&mut self, stream: u32) -> &mut StreamCursor {
        let index = self.search(stream).unwrap_or_else(|index| {
            if self.0.is_empty() {
                self.0.reserve_exact(1);
            }
            self.0.insert(index, (stream, StreamCursor::default()));
            index
        });
        &mut self.0[index].1
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &u32> {
        self.0.iter().map(|(stream, _)| stream)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(u32, StreamCursor)> {
        self.0.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&u32, &mut StreamCursor)> {
        self.0.iter_mut().map(|(stream, cursor)| (&*stream, cursor))
    }

    pub(crate) fn retain(&mut self, predicate: impl Fn(&u32) -> bool) {
        self.0.retain(|(stream, _)| predicate(stream));
    }

    fn search(&self, stream: u32) -> Result<usize, usize> {
        self.0.binary_search_by_key(&stream, |(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_are_unique_and_sorted_by_stream() {
        let mut cursors = StreamCursors::default();
        for stream in [7, 2, 9, 2, 5] {
            cursors.get_or_insert(stream).read.records += 1;
        }
        cursors.retain(|stream| *stream != 7);
        assert_eq!(cursors.keys().copied().collect::<Vec<_>>(), [2, 5, 9]);
        assert_eq!(cursors.get(&2).unwrap().read.records, 2);
        assert_eq!(cursors.get(&7), None);
    }
}
