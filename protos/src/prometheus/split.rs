//! Splits and filters requests in the internal format.
//!
//! Items are samples and native histograms, numbered from 0 in wire order. Exemplars stay with the
//! items of their series, and metadata stays with the series of its family.

use std::collections::HashSet;
use std::ops::Range;

use xxhash_rust::xxh64::xxh64;

use super::histogram::write_bytes;
use super::translate::{families_of, name_of};
use super::{SeriesView, Written, metadata, series};
use crate::field::{self, Field, Fields};

/// Overhead of a series: its tag and a length of up to four bytes.
const SERIES_BYTES: usize = 5;

/// Returns a request with only the items of the validated `body` whose number is `wanted`.
pub fn select(body: &[u8], wanted: impl Fn(u64) -> bool) -> Vec<u8> {
    let mut out = Vec::new();
    // Families of the selected and the unselected series.
    let mut names = HashSet::new();
    let mut others = HashSet::new();
    let has_metadata = field::all(body, 3).next().is_some();
    let mut item = 0;

    for series in field::all(body, 1) {
        let start = item;
        item += items_of(series);
        let selected = (start..item).filter(|item| wanted(*item)).count() as u64;
        let is_wanted = if item > start {
            selected > 0
        } else {
            // An exemplar-only series follows the preceding item.
            wanted(start.saturating_sub(1))
        };
        if has_metadata {
            let families = if is_wanted { &mut names } else { &mut others };
            families.extend(families_of(name_of(series)));
        }

        if !is_wanted {
            continue;
        }
        if selected == item - start {
            write_bytes(&mut out, 1, series)
        } else {
            write_bytes(&mut out, 1, &select_items(series, start..item, &wanted))
        }
    }

    for metadata in field::all(body, 3) {
        let family = field::text(metadata, 2);
        let is_alone = wanted(0) && !others.contains(family);
        if is_alone || names.contains(family) {
            write_bytes(&mut out, 3, metadata);
        }
    }
    out
}

/// A request with its too-recent items removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpTo {
    /// The request.
    pub body: Vec<u8>,
    /// Counts of the remaining contents.
    pub written: Written,
    /// Labels of the first series that lost an item.
    pub series: String,
}

/// Removes items later than `latest`, in Unix milliseconds. Returns `None` if there are none.
pub fn up_to(body: &[u8], latest: i64) -> Option<UpTo> {
    let is_late = |series: &SeriesView<'_>| series.survey().1 > Some(latest);
    let first = series(body).find(is_late)?;
    let times: Vec<i64> = series(body).flat_map(SeriesView::times).collect();
    let body = select(body, |item| times[item as usize] <= latest);
    let mut written = Written {
        metadata: metadata(&body).count() as u64,
        ..Written::default()
    };
    series(&body).for_each(|series| written += series.survey().0);
    Some(UpTo {
        body,
        written,
        series: first.labels().to_string(),
    })
}

/// Returns a series with only its wanted items. Exemplars stay with the last item.
fn select_items(series: &[u8], items: Range<u64>, wanted: &impl Fn(u64) -> bool) -> Vec<u8> {
    let mut part = Vec::with_capacity(series.len());
    let mut item = items.start;
    let has_last = wanted(items.end - 1);
    for field in Fields::new(series) {
        let is_wanted = match field.number {
            2 | 4 => {
                item += 1;
                wanted(item - 1)
            }
            3 => has_last,
            _ => true,
        };
        if is_wanted {
            part.extend_from_slice(field.raw);
        }
    }
    part
}

/// Returns the item numbers at which to split `body` into parts of at most `bytes_max`, where
/// possible. Metadata is not counted.
pub fn split_points(body: &[u8], bytes_max: usize) -> Vec<u64> {
    let mut split_points = Vec::new();
    let mut item = 0;
    let mut bytes = 0;
    for series in field::all(body, 1) {
        let is_item = |field: &Field<'_>| matches!(field.number, 2 | 4);
        let all: usize = Fields::new(series)
            .filter(is_item)
            .map(|f| f.raw.len())
            .sum();
        let around = series.len() - all + SERIES_BYTES;
        let mut is_begun = false;
        for field in Fields::new(series).filter(is_item) {
            let more = field.raw.len() + if is_begun { 0 } else { around };
            if bytes > 0 && bytes + more > bytes_max {
                split_points.push(item);
                bytes = field.raw.len() + around;
            } else {
                bytes += more;
            }
            is_begun = true;
            item += 1;
        }
    }
    split_points
}

/// Hashes the labels of each series. Equal series have equal hashes across requests.
pub fn series_hashes(body: &[u8]) -> impl Iterator<Item = u64> + '_ {
    super::series(body).map(|series| xxh64(series.labels().encoded(), 0))
}

/// Returns the request without metric metadata.
pub fn without_metadata(body: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(body.len());
    for field in Fields::new(body).filter(|field| field.number == 1) {
        out.extend_from_slice(field.raw);
    }
    out
}

fn items_of(series: &[u8]) -> u64 {
    let is_item = |field: &Field<'_>| matches!(field.number, 2 | 4);
    Fields::new(series).filter(is_item).count() as u64
}
