//! An iterator over the records of one stream in one column family.

use std::collections::VecDeque;

use bytes::Bytes;
use rocksdb::{ColumnFamily, DB, DBRawIterator};

use crate::format::record::RecordKey;
use crate::store::StoreError;
use crate::store::tuning;

pub(crate) struct RecordScan<'a> {
    db: &'a DB,
    family: &'a ColumnFamily,
    to: Option<RecordKey>,
    ahead: usize,
    iterator: DBRawIterator<'a>,
    /// Records to yield before the iterator's current one.
    before: VecDeque<(RecordKey, Bytes)>,
    /// Whether the scan ends after `before`.
    ended: bool,
}

impl<'a> RecordScan<'a> {
    /// Starts at the first record at or after `from`, ends before `to`, and reads `ahead` bytes
    /// ahead.
    pub(crate) fn new(
        db: &'a DB,
        family: &'a ColumnFamily,
        from: RecordKey,
        to: Option<RecordKey>,
        ahead: usize,
    ) -> Self {
        let mut iterator = db.raw_iterator_cf_opt(family, tuning::reading(to, ahead));
        iterator.seek(from.key());
        Self {
            db,
            family,
            to,
            ahead,
            iterator,
            before: VecDeque::new(),
            ended: false,
        }
    }

    /// Starts at the stream's last record at or before `to`.
    pub(crate) fn last(db: &'a DB, family: &'a ColumnFamily, stream: u32, to: u64) -> Self {
        let mut options = tuning::reading(None, 0);
        options.set_iterate_lower_bound(RecordKey::new(stream, 0).key());
        let mut iterator = db.raw_iterator_cf_opt(family, options);
        iterator.seek_for_prev(RecordKey::new(stream, to).key());
        Self {
            db,
            family,
            to: None,
            ahead: 0,
            iterator,
            before: VecDeque::new(),
            ended: false,
        }
    }

    /// A copy of the current record, or `None` at the end.
    pub(crate) fn current(&self) -> Result<Option<(RecordKey, Bytes)>, StoreError> {
        if let Some(first) = self.before.front() {
            return Ok(Some(first.clone()));
        }
        let Some(place) = self.place()? else {
            return Ok(None);
        };
        let value = self.iterator.value();
        Ok(value.map(|value| (place, Bytes::copy_from_slice(value))))
    }

    /// The current key.
    pub(crate) fn place(&self) -> Result<Option<RecordKey>, StoreError> {
        if let Some((place, _)) = self.before.front() {
            return Ok(Some(*place));
        }
        if self.ended {
            return Ok(None);
        }
        match self.iterator.key() {
            Some(key) => Ok(RecordKey::from_key(key)),
            None => self
                .iterator
                .status()
                .map(|()| None)
                .map_err(StoreError::from),
        }
    }

    pub(crate) fn advance(&mut self) {
        if self.before.pop_front().is_none() {
            self.iterator.next();
        }
    }

    /// Reads one record, regardless of the scan's position.
    pub(crate) fn get(&self, place: RecordKey) -> Result<Option<Bytes>, StoreError> {
        let value = self.db.get_cf(self.family, place.key())?;
        Ok(value.map(Bytes::from))
    }

    /// Sets the records to yield before the current one.
    pub(crate) fn put_before(&mut self, records: Vec<(RecordKey, Bytes)>) {
        self.before = records.into();
    }

    /// Ends the scan.
    pub(crate) fn end(&mut self) {
        self.ended = true;
    }

    /// Seeks to the first record at or after `place`. Uses a new iterator, because one that has hit
    /// corruption does not always recover.
    pub(crate) fn seek(&mut self, place: RecordKey) {
        *self = Self::new(self.db, self.family, place, self.to, self.ahead);
    }
}
