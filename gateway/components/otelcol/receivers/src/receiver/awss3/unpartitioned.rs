//! Selects from unpartitioned objects the items that the partitions of the range would have had.

use engine::batch::OtlpPayload;
use otelcol_shared::s3::{
    item_time::{item_second, parse_seconds, select_items},
    object_id,
};

use super::Component;

impl Component {
    /// Whether the object with this name may have items of the range.
    pub(super) fn may_overlap(&self, name: &str) -> bool {
        parse_seconds(name).is_none_or(|seconds| {
            let nearest = self.range.start.clamp(*seconds.start(), *seconds.end());
            self.covers(nearest)
        })
    }

    /// The items of the range in a piece of the object `key`, if it has any.
    pub(super) fn select_range(&self, key: &str, piece: &OtlpPayload) -> Option<OtlpPayload> {
        let accepted = object_id::parse_time(key).map(|time| time.cast_unsigned() / 1000);
        let signal = piece.signal();
        let part = select_items(signal, &piece.frame().bytes, |item| {
            let second = item_second(signal, item).or(accepted);
            second.is_none_or(|second| self.covers(second))
        })?;
        Some(OtlpPayload::plain(signal, part.items, part.body))
    }

    /// Whether a second is in one of the range's partitions, which are read whole.
    fn covers(&self, second: u64) -> bool {
        let nearest = second.clamp(self.range.start, self.range.end - 1);
        nearest == second || self.partition(nearest) == self.partition(second)
    }
}
