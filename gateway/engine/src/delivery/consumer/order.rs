//! What must arrive in the order in which it came: the requests under way have nothing in common.

use std::{
    cmp::Ordering,
    sync::{Arc, OnceLock},
};

use crate::{batch::Frame, delivery::payload_format::PayloadFormat};

/// The requests under way, by where they begin and what is in them.
#[derive(Debug, Default)]
pub(crate) struct Order {
    busy: Vec<(wal::Position, Contents)>,
}

/// What is in a request that must arrive in order, as numbers. A request is looked through when there is
/// another one under way, and not before: mostly there is none.
#[derive(Clone, Debug)]
pub(crate) struct Contents(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    form: PayloadFormat,
    frames: Vec<Frame>,
    /// Sorted.
    numbers: OnceLock<Vec<u64>>,
}

impl Order {
    /// Whether nothing of this is under way.
    pub(crate) fn is_free(&self, contents: &Contents) -> bool {
        !self.busy.iter().any(|(_, busy)| busy.meets(contents))
    }

    /// Whether nothing of this is under way that came before the request that begins here.
    pub(crate) fn is_first(&self, position: wal::Position, contents: &Contents) -> bool {
        let mut before = self.busy.iter().filter(|(other, _)| *other < position);
        !before.any(|(_, busy)| busy.meets(contents))
    }

    /// This is under way from now on, in the request that begins here.
    pub(crate) fn enter(&mut self, position: wal::Position, contents: &Contents) {
        self.busy.push((position, contents.clone()));
    }

    /// This has arrived, or came back.
    pub(crate) fn leave(&mut self, contents: &Contents) {
        self.busy
            .retain(|(_, busy)| !Arc::ptr_eq(&busy.0, &contents.0));
    }
}

impl Contents {
    /// What is in the request that these are put together to.
    pub(crate) fn new(form: PayloadFormat, frames: Vec<Frame>) -> Self {
        let numbers = OnceLock::new();
        Self(Arc::new(Inner {
            form,
            frames,
            numbers,
        }))
    }

    /// What is in it, where that is known already.
    pub(crate) fn known(form: PayloadFormat, numbers: impl IntoIterator<Item = u64>) -> Self {
        let mut numbers: Vec<u64> = numbers.into_iter().collect();
        numbers.sort_unstable();
        numbers.dedup();
        Self(Arc::new(Inner {
            form,
            frames: Vec::new(),
            numbers: numbers.into(),
        }))
    }

    /// The numbers. What cannot be read has none, and will not be sent.
    fn numbers(&self) -> &[u64] {
        self.0.numbers.get_or_init(|| {
            let plain = |frame: &Frame| frame.codec.decompress(&frame.bytes, frame.plain_length);
            let bodies = self.0.frames.iter().filter_map(|frame| plain(frame).ok());
            let mut numbers: Vec<u64> = bodies.flat_map(|body| self.0.form.order(&body)).collect();
            numbers.sort_unstable();
            numbers
        })
    }

    /// Whether the two have something in common.
    fn meets(&self, other: &Self) -> bool {
        if !self.0.form.is_ordered() {
            return false;
        }
        let (mut ours, mut theirs) = (self.numbers(), other.numbers());
        while let ([one, rest @ ..], [other, others @ ..]) = (ours, theirs) {
            match one.cmp(other) {
                Ordering::Less => ours = rest,
                Ordering::Greater => theirs = others,
                Ordering::Equal => return true,
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use protos::{Signal, loki::Writer};

    use super::*;
    use crate::batch::Codec;

    fn contents(form: PayloadFormat, streams: &[&str]) -> Contents {
        let frames = streams.iter().map(|stream| {
            let mut writer = Writer::default();
            writer.entry(1, "line", std::iter::empty());
            writer.end_stream(stream);
            let plain = writer.finish().0;
            Frame {
                codec: Codec::Snappy,
                bytes: Codec::Snappy.compress(&plain),
                plain_length: plain.len() as u64,
            }
        });
        Contents::new(form, frames.collect())
    }

    fn at(sequence: u64) -> wal::Position {
        wal::Position::from_sequence(sequence)
    }

    #[test]
    fn what_has_nothing_in_common_may_be_under_way_at_once() {
        let of = |streams| contents(PayloadFormat::Loki, streams);
        let mut order = Order::default();
        let first = of(&["{a}", "{b}", "{b}"]);
        order.enter(at(1), &first);
        assert!(first.0.numbers.get().is_none(), "nobody has asked");
        let other = of(&["{c}"]);
        assert!(order.is_free(&other) && order.is_free(&of(&[])));
        let both = of(&["{c}", "{b}"]);
        assert!(!order.is_free(&both) && !order.is_first(at(2), &both));
        assert!(order.is_first(at(1), &both), "it came no later");
        order.enter(at(2), &other);
        order.leave(&first);
        assert!(order.is_free(&of(&["{a}", "{b}"])) && !order.is_free(&of(&["{c}"])));
    }

    #[test]
    fn where_order_is_of_no_importance_all_may_be_under_way() {
        let form = PayloadFormat::Otlp(Signal::Logs);
        let mut order = Order::default();
        order.enter(at(1), &contents(form, &["{a}"]));
        assert!(order.is_free(&contents(form, &["{a}"])));
    }
}
