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
    iterator: DBRawIterator<'a>,
    /// Records to yield before the iterator's current one.
    prepended: VecDeque<(RecordKey, Bytes)>,
    /// Whether the scan ends after `prepended`.
    ended: bool,
}

impl<'a> RecordScan<'a> {
    /// Starts at the first record at or after `from`, and ends before `to`.
    pub(crate) fn new(
        db: &'a DB,
        family: &'a ColumnFamily,
        from: RecordKey,
        to: Option<RecordKey>,
    ) -> Self {
        let mut iterator = db.raw_iterator_cf_opt(family, tuning::read_options(to));
        iterator.seek(from.to_bytes());
        Self {
            db,
            family,
            to,
            iterator,
            prepended: VecDeque::new(),
            ended: false,
        }
    }

    /// Starts at the stream's last record at or before `to`.
    pub(crate) fn last(db: &'a DB, family: &'a ColumnFamily, stream: u32, to: u64) -> Self {
        let mut options = tuning::read_options(None);
        options.set_iterate_lower_bound(RecordKey::new(stream, 0).to_bytes());
        let mut iterator = db.raw_iterator_cf_opt(family, options);
        iterator.seek_for_prev(RecordKey::new(stream, to).to_bytes());
        Self {
            db,
            family,
            to: None,
            iterator,
            prepended: VecDeque::new(),
            ended: false,
        }
    }

    /// A copy of the current record, or `None` at the end.
    pub(crate) fn current(&self) -> Result<Option<(RecordKey, Bytes)>, StoreError> {
        if let Some(first) = self.prepended.front() {
            return Ok(Some(first.clone()));
        }
        let Some(key) = self.current_key()? else {
            return Ok(None);
        };
        let value = self.iterator.value();
        Ok(value.map(|value| (key, Bytes::copy_from_slice(value))))
    }

    /// The current key.
    pub(crate) fn current_key(&self) -> Result<Option<RecordKey>, StoreError> {
        if let Some((key, _)) = self.prepended.front() {
            return Ok(Some(*key));
        }
        if self.ended {
            return Ok(None);
        }
        match self.iterator.key() {
            Some(key) => Ok(RecordKey::from_bytes(key)),
            None => self
                .iterator
                .status()
                .map(|()| None)
                .map_err(StoreError::from),
        }
    }

    pub(crate) fn advance(&mut self) {
        if self.prepended.pop_front().is_none() {
            self.iterator.next();
        }
    }

    /// Reads one record, regardless of the scan's position.
    pub(crate) fn get(&self, key: RecordKey) -> Result<Option<Bytes>, StoreError> {
        let value = self.db.get_cf(self.family, key.to_bytes())?;
        Ok(value.map(Bytes::from))
    }

    /// Sets the records to yield before the current one.
    pub(crate) fn put_before(&mut self, records: Vec<(RecordKey, Bytes)>) {
        self.prepended = records.into();
    }

    /// Ends the scan.
    pub(crate) fn end(&mut self) {
        self.ended = true;
    }

    /// Seeks to the first record at or after `key`. Uses a new iterator, because one that has hit
    /// corruption does not always recover.
    pub(crate) fn seek(&mut self, key: RecordKey) {
        *self = Self::new(self.db, self.family, key, self.to);
    }
}
