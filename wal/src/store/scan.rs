//! An iterator over the records of one stream in one column family.

use std::collections::VecDeque;

use bytes::Bytes;
use rocksdb::{ColumnFamily, DB, DBRawIterator};

use crate::format::record::Place;
use crate::store::StoreError;
use crate::store::tuning;

pub(crate) struct Scan<'a> {
    db: &'a DB,
    family: &'a ColumnFamily,
    to: Option<Place>,
    ahead: usize,
    iterator: DBRawIterator<'a>,
    /// What comes before that on which the iterator stands.
    before: VecDeque<(Place, Bytes)>,
    /// Whether nothing comes behind these.
    ended: bool,
}

impl<'a> Scan<'a> {
    /// Stands at the first record at `from` or later, and ends before `to`; reads so many bytes ahead.
    pub(crate) fn new(
        db: &'a DB,
        family: &'a ColumnFamily,
        from: Place,
        to: Option<Place>,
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

    /// Stands at the last record of a stream up to `to`.
    pub(crate) fn last(db: &'a DB, family: &'a ColumnFamily, stream: u32, to: u64) -> Self {
        let mut options = tuning::reading(None, 0);
        options.set_iterate_lower_bound(Place::new(stream, 0).key());
        let mut iterator = db.raw_iterator_cf_opt(family, options);
        iterator.seek_for_prev(Place::new(stream, to).key());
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

    /// The record under the iterator, `None` at the end. The value is copied out of the block.
    pub(crate) fn current(&self) -> Result<Option<(Place, Bytes)>, StoreError> {
        if let Some(first) = self.before.front() {
            return Ok(Some(first.clone()));
        }
        let Some(place) = self.place()? else {
            return Ok(None);
        };
        let value = self.iterator.value();
        Ok(value.map(|value| (place, Bytes::copy_from_slice(value))))
    }

    /// Where the iterator is, without its value.
    pub(crate) fn place(&self) -> Result<Option<Place>, StoreError> {
        if let Some((place, _)) = self.before.front() {
            return Ok(Some(*place));
        }
        if self.ended {
            return Ok(None);
        }
        match self.iterator.key() {
            Some(key) => Ok(Place::from_key(key)),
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

    /// Reads the record at a place by itself, wherever the scan stands.
    pub(crate) fn get(&self, place: Place) -> Result<Option<Bytes>, StoreError> {
        let value = self.db.get_cf(self.family, place.key())?;
        Ok(value.map(Bytes::from))
    }

    /// Puts records before that on which the scan stands.
    pub(crate) fn put_before(&mut self, records: Vec<(Place, Bytes)>) {
        self.before = records.into();
    }

    /// Nothing more comes.
    pub(crate) fn end(&mut self) {
        self.ended = true;
    }

    /// Stands at the first record at `place` or later. With a new iterator: one that has met with damage
    /// does not always find its way back.
    pub(crate) fn seek(&mut self, place: Place) {
        *self = Self::new(self.db, self.family, place, self.to, self.ahead);
    }
}
