//! Splits an encoded request by key, item count or size.
//!
//! Nothing is decoded. Each part copies its items and the enclosing fields it needs (resource,
//! scope, metric name and temporality, unknown fields). A request that fits in one part is returned
//! unchanged.
//!
//! Empty resources and scopes are dropped. Bodies must have passed [`check`](crate::check); data
//! after a malformed field would be lost.

use std::num::NonZeroU64;

use bytes::Bytes;

use crate::outline::{LeafItem, RequestOutline, SplitGranularity};
use crate::{Signal, count_items};

/// How far the copies of resources and scopes in a split by size may exceed the request itself.
const REPEATED_BYTES_MAX: usize = 16 << 20;

/// One part of a split request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitPart {
    /// The part's key, or its index starting at 0.
    pub bucket: u64,
    /// Log records, data points or spans in it.
    pub items: u64,
    /// The encoded request.
    pub body: Bytes,
}

/// Splits a request by `key`, which is called with the content of each message at `grain`: a
/// [`Resource`](crate::Resource), [`LogRecord`](crate::LogRecord), [`Metric`](crate::Metric),
/// [`Span`](crate::Span) or data point. Parts are sorted by key and preserve item order.
///
/// Resources and scopes are repeated in every part, so keys should have low cardinality, such as
/// ring members.
pub fn split<'a>(
    signal: Signal,
    body: &'a Bytes,
    grain: SplitGranularity,
    key: impl FnMut(&'a [u8]) -> u64,
) -> Vec<SplitPart> {
    split_mapped(signal, body, grain, key, |key| key)
}

/// Like [`split`], by the `bucket` of each key. All keys are read first, so that the cache misses
/// of lookups in a large table overlap.
pub fn split_mapped<'a>(
    signal: Signal,
    body: &'a Bytes,
    grain: SplitGranularity,
    mut key: impl FnMut(&'a [u8]) -> u64,
    bucket: impl Fn(u64) -> u64,
) -> Vec<SplitPart> {
    let mut outline = RequestOutline::new(signal, body, grain, &mut key);
    for leaf in &mut outline.leaves {
        leaf.bucket = bucket(leaf.bucket);
    }
    sort_by_bucket(&mut outline);
    build_parts(signal, body, &outline)
}

/// Like [`split`], but omits the part with the key `omitted` without copying it.
pub fn split_except<'a>(
    signal: Signal,
    body: &'a Bytes,
    grain: SplitGranularity,
    omitted: u64,
    mut key: impl FnMut(&'a [u8]) -> u64,
) -> Vec<SplitPart> {
    let mut outline = RequestOutline::new(signal, body, grain, &mut key);
    let all = outline.leaves.len();
    outline.leaves.retain(|leaf| leaf.bucket != omitted);
    sort_by_bucket(&mut outline);
    if outline.leaves.len() == all {
        build_parts(signal, body, &outline)
    } else {
        assemble_parts(signal, &outline)
    }
}

/// A stable sort preserves item order within each part.
fn sort_by_bucket(outline: &mut RequestOutline<'_>) {
    outline.leaves.sort_by_key(|leaf| leaf.bucket);
}

/// Splits a request into parts of at most `items_max` log records, data points or spans. A metric
/// may be split between points.
pub fn split_items(signal: Signal, body: &Bytes, items_max: NonZeroU64) -> Vec<SplitPart> {
    let mut items = 0;
    let outline = RequestOutline::new(signal, body, SplitGranularity::Item, &mut |_| {
        items += 1;
        (items - 1) / items_max
    });
    build_parts(signal, body, &outline)
}

/// Greedily splits a request into parts of at most `bytes_max` bytes. A part with a single item may
/// be larger. So may the last part, if repeating large resources in every part would multiply the
/// size of the request.
pub fn split_bytes(signal: Signal, body: &Bytes, bytes_max: usize) -> Vec<SplitPart> {
    let mut outline = RequestOutline::new(signal, body, SplitGranularity::Item, &mut |_| 0);
    if body.len() <= bytes_max {
        return build_parts(signal, body, &outline);
    }

    let mut buckets = Vec::with_capacity(outline.leaves.len());
    let mut previous: Option<&LeafItem> = None;
    let mut bucket = 0;
    let mut bytes = 0;
    let mut repeatable = body.len() + REPEATED_BYTES_MAX;
    for leaf in &outline.leaves {
        let mut growth = outline.growth(previous, leaf);
        if previous.is_some() && bytes + growth > bytes_max && repeatable > 0 {
            bucket += 1;
            bytes = 0;
            growth = outline.growth(None, leaf);
            repeatable = repeatable.saturating_sub(growth - outline.growth(previous, leaf));
        }
        bytes += growth;
        buckets.push(bucket);
        previous = Some(leaf);
    }

    for (leaf, bucket) in outline.leaves.iter_mut().zip(buckets) {
        leaf.bucket = bucket;
    }
    // Even a single part is reassembled, because dropping empty wrappers is what makes it fit.
    assemble_parts(signal, &outline)
}

/// Builds one part per run of leaves in the same bucket. A single part is the original request.
fn build_parts(signal: Signal, body: &Bytes, outline: &RequestOutline<'_>) -> Vec<SplitPart> {
    match (outline.leaves.first(), outline.leaves.last()) {
        (Some(first), Some(last)) if first.bucket == last.bucket => vec![SplitPart {
            bucket: first.bucket,
            items: count_items(signal, body),
            body: body.clone(),
        }],
        _ => assemble_parts(signal, outline),
    }
}

fn assemble_parts(signal: Signal, outline: &RequestOutline<'_>) -> Vec<SplitPart> {
    outline
        .leaves
        .chunk_by(|one, next| one.bucket == next.bucket)
        .map(|leaves| {
            let body = outline.assemble(leaves);
            let items = if outline.has_item_leaves() {
                leaves.len() as u64
            } else {
                count_items(signal, &body)
            };
            SplitPart {
                bucket: leaves[0].bucket,
                items,
                body,
            }
        })
        .collect()
}

#[cfg(test)]
mod tests;
