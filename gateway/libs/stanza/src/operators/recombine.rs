//! Makes one entry of several: stack traces, and lines that a container runtime has cut.

use std::time::Duration;

use super::container::STREAM;
use crate::{
    Entry, Field, Value,
    expression::Expression,
    pipeline::{Pipeline, State},
};

/// Where entries are put together that do not say where they come from.
const NOWHERE: &str = "";

/// What tells the parts of an entry.
pub(crate) enum Rule {
    /// The first is one of which this is true.
    First(Expression),
    /// The last is.
    Last(Expression),
    /// Container runtimes mark each line that goes on.
    Marked,
}

pub(crate) struct Recombine {
    pub(crate) rule: Rule,
    pub(crate) field: Field,
    /// What stands between two parts.
    pub(crate) between: String,
    pub(crate) source: Field,
    /// Whether everything else is that of the last part, and not of the first.
    pub(crate) keeps_newest: bool,
    /// Parts of an entry; 0 is any number.
    pub(crate) parts_max: usize,
    /// Parts of an entry none of which the rule has recognised; 0 is any number.
    pub(crate) unmatched_max: usize,
    /// Bytes of an entry; 0 is any number.
    pub(crate) bytes_max: usize,
    pub(crate) sources_max: usize,
    /// How long a part waits for others.
    pub(crate) patience: Duration,
}

/// Parts of an entry.
#[derive(Debug)]
pub(crate) struct Batch {
    entry: Entry,
    field: Field,
    text: String,
    parts: usize,
    since: i64,
    is_recognised: bool,
    first_line: u64,
}

impl Batch {
    pub(crate) fn first_line(&self) -> u64 {
        self.first_line
    }

    pub(crate) fn entry(mut self) -> Entry {
        let last = self.entry.lines.1;
        self.entry.lines = (self.first_line, last);
        self.field.set(&mut self.entry, self.text.into());
        self.entry
    }
}

impl Recombine {
    pub(crate) fn is_late(&self, batch: &Batch, now: i64) -> bool {
        let waited = now.saturating_sub(batch.since);
        u128::from(waited.unsigned_abs()) >= self.patience.as_nanos()
    }

    /// Holds an entry until it is whole. One that is no part of another comes back with the reason.
    pub(crate) fn take(
        &self,
        pipeline: &Pipeline,
        place: usize,
        entry: Entry,
        state: &mut State,
    ) -> Result<(), (Box<Entry>, String)> {
        let (is_first, is_last) = match &self.rule {
            Rule::First(condition) => (condition.is_true(&entry), Ok(false)),
            Rule::Last(condition) => (Ok(false), condition.is_true(&entry)),
            Rule::Marked => match entry.goes_on {
                Some(goes_on) => (Ok(false), Ok(!goes_on)),
                // It did not come through a container's runtime.
                None => {
                    pipeline.send_on(place, entry, state);
                    return Ok(());
                }
            },
        };
        let (is_first, is_last) = match (is_first, is_last) {
            (Ok(is_first), Ok(is_last)) => (is_first, is_last),
            (Err(why), _) | (_, Err(why)) => return Err((Box::new(entry), why)),
        };
        let Some(text) = self.field.get(&entry).and_then(Value::as_str) else {
            let why = format!("the entry has no text at {}", self.field);
            return Err((Box::new(entry), why));
        };
        let text = text.to_owned();
        let source = self.source.get(&entry).and_then(Value::as_str);
        let mut key = (place, source.unwrap_or(NOWHERE).to_owned());
        if let (Rule::Marked, Some(stream)) = (&self.rule, entry.attributes.get(STREAM)) {
            // A container may write to one stream while a line of the other is not complete.
            key.1 += &format!("\0{stream}");
        }
        if is_first && let Some(batch) = state.held.remove(&key) {
            pipeline.send_on(place, batch.entry(), state);
        }
        let mut batch = match state.held.remove(&key) {
            Some(mut batch) => {
                // The Collector adds no separator after empty leading parts.
                if !batch.text.is_empty() {
                    batch.text.push_str(&self.between);
                }
                batch.text.push_str(&text);
                batch.parts += 1;
                let lines = (batch.entry.lines.0, entry.lines.1);
                if self.keeps_newest {
                    batch.entry = entry;
                }
                batch.entry.lines = lines;
                batch
            }
            None => {
                self.make_room(pipeline, place, state);
                Batch {
                    field: self.field.clone(),
                    text,
                    parts: 1,
                    since: entry.observed,
                    is_recognised: false,
                    first_line: entry.lines.0,
                    entry,
                }
            }
        };
        batch.is_recognised |= is_first || is_last;
        let reaches = |count: usize, most: usize| most > 0 && count >= most;
        let is_whole = is_last
            || self.bytes_max > 0 && batch.text.len() > self.bytes_max
            || reaches(batch.parts, self.parts_max)
            || !batch.is_recognised && reaches(batch.parts, self.unmatched_max);
        match is_whole {
            true => pipeline.send_on(place, batch.entry(), state),
            false => {
                state.held.insert(key, batch);
            }
        }
        Ok(())
    }

    /// Lets all go if parts come from too many places.
    fn make_room(&self, pipeline: &Pipeline, place: usize, state: &mut State) {
        let range = (place, String::new())..(place + 1, String::new());
        if state.held.len() < self.sources_max
            || state.held.range(range.clone()).count() < self.sources_max
        {
            return;
        }
        let held: Vec<_> = state
            .held
            .range(range)
            .map(|(key, _)| key.clone())
            .collect();
        for key in held {
            if let Some(batch) = state.held.remove(&key) {
                pipeline.send_on(place, batch.entry(), state);
            }
        }
    }
}
