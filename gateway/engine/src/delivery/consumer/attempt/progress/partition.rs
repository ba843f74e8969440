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

    /// Divides the pending sub-requests so that each of these origins shares none with another origin.
    pub(crate) fn separate_origins(&mut self, is_separate: impl Fn(u64) -> bool) {
        let Some(order) = &mut self.order else { return };
        for sub in std::mem::take(&mut self.pending) {
            if order.only_origin(&sub.range).is_some()
                || !order.contains(&sub.range, |_, origin| is_separate(origin))
            {
                self.pending.push_back(sub);
                continue;
            }
            let mut start = sub.range.start;
            let boundaries = Arc::make_mut(order).group(&sub.range, &is_separate);
            for end in boundaries.into_iter().chain([sub.range.end]) {
                self.pending.push_back(sub.part(start..end));
                start = end;
            }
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
