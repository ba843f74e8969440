//! Counts the log records, data points or spans in the requests that a pipeline exports.

use super::Pipeline;
use crate::{
    BodyEncoding, CheckLevel, DeliveredItems, compress::decompress_snappy, sink::RequestCounts,
    wire::FieldCursor,
};

/// A histogram is counted by its `_count` series, and `target_info` is not a data point.
const UNCOUNTED_SUFFIXES: [&str; 3] = ["_bucket", "_sum", "_info"];

/// Returns `None` if the body is not in the pipeline's output format.
pub(super) fn items(pipeline: Pipeline, body: &[u8]) -> Option<RequestCounts> {
    let items = match pipeline {
        Pipeline::LogsToLoki => count_entries(&decompress_snappy(body)?, |_| true),
        Pipeline::MetricsToRemoteWrite => count_entries(&decompress_snappy(body)?, is_data_point),
        _ => {
            let plain = BodyEncoding::Gzip.decompress(body).ok()?;
            DeliveredItems::read(pipeline.signal(), &plain, CheckLevel::Skim)
                .ok()?
                .items
        }
    };
    Some(RequestCounts {
        items,
        ..RequestCounts::default()
    })
}

/// Counts the lines of Loki streams or the samples of series, which have the same field numbers.
fn count_entries(request: &[u8], is_counted: fn(&[u8]) -> bool) -> u64 {
    let groups = find_fields(request, 1).filter(|group| is_counted(group));
    groups.flat_map(|group| find_fields(group, 2)).count() as u64
}

fn is_data_point(series: &[u8]) -> bool {
    let label =
        find_fields(series, 1).find(|label| find_fields(label, 1).any(|name| name == b"__name__"));
    let name = label
        .and_then(|label| find_fields(label, 2).next())
        .unwrap_or_default();
    !UNCOUNTED_SUFFIXES
        .iter()
        .any(|suffix| name.ends_with(suffix.as_bytes()))
}

fn find_fields(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    let mut cursor = FieldCursor::new(message, 0..message.len());
    std::iter::from_fn(move || cursor.next().ok()?)
        .filter(move |field| field.number == number)
        .map(move |field| &message[field.payload])
}
