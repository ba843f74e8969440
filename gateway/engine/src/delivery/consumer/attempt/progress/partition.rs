//! Divides sub-requests by a condition on the item number and the origin. The request must have an
//! item order.

use std::sync::Arc;

use super::RequestProgress;
use crate::delivery::consumer::attempt::sub_request::SubRequest;

impl RequestProgress {
    /// Removes the matching items from a sub-request that is not pending, and returns them.
    pub(crate) fn split_off(
        &mut self,
        sub: &mut SubRequest,
        is_match: impl Fn(u64, u64) -> bool,
    ) -> Option<SubRequest> {
        let order = self.order.as_mut()?;
        if !order.contains(&sub.range, &is_match) {
            return None;
        }

        let boundary = Arc::make_mut(order).arrange(&sub.range, is_match);
        let matching = sub.part(boundary..sub.range.end);
        *sub = sub.part(sub.range.start..boundary);
        Some(matching)
    }

    /// Makes a sub-request pending in two parts, with the matching items in the second.
    pub(crate) fn split_by(&mut self, mut sub: SubRequest, is_later: impl Fn(u64, u64) -> bool) {
        if let Some(later) = self.split_off(&mut sub, is_later) {
            self.put_back(later);
        }
        if sub.items() > 0 {
            self.put_back(sub);
        }
    }

    /// Removes the matching items from at most `limit` pending sub-requests, and returns them.
    pub(crate) fn extract_pending(
        &mut self,
        limit: usize,
        is_match: impl Fn(u64, u64) -> bool,
    ) -> Vec<SubRequest> {
        let mut extracted = Vec::new();
        for mut sub in std::mem::take(&mut self.pending) {
            if extracted.len() < limit {
                extracted.extend(self.split_off(&mut sub, &is_match));
            }
            if sub.items() > 0 {
                self.pending.push_back(sub);
            }
        }
        extracted
    }
}
