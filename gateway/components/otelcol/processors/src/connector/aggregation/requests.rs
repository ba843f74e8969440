//! Divides the metrics of a flush into requests.

use engine::batch::{MetricUnit, OtlpPayload};
use protos::{Resource, Signal, Unmetered, resources};

use crate::processor::groupbyattrs::regroup_request;

/// Maximum size of a metrics request, within the default limits of backends.
const REQUEST_BYTES_MAX: usize = 2 << 20;

/// Joins small parts of a flush and splits large ones. Only one request is copied at a time.
pub(super) fn build_requests(mut parts: Vec<Vec<u8>>, unit: MetricUnit) -> Vec<OtlpPayload> {
    if unit != MetricUnit::Point {
        parts = join_resources(parts);
    }
    let bytes_max = if unit == MetricUnit::Batch {
        usize::MAX
    } else {
        REQUEST_BYTES_MAX
    };

    let mut requests = Vec::new();
    let mut parts = parts.into_iter().peekable();
    while let Some(mut body) = parts.next() {
        while let Some(next) = parts.next_if(|next| body.len() + next.len() <= bytes_max) {
            body.extend_from_slice(&next);
        }
        requests.extend(unit.split(&body.into(), bytes_max));
    }
    requests
}

/// Merges the consecutive parts in which a resource with many series is flushed.
fn join_resources(parts: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let mut joined = Vec::new();
    let mut parts = parts.into_iter().peekable();
    while let Some(mut body) = parts.next() {
        let first_len = body.len();
        while let Some(next) = parts.next_if(|next| first_resource(next) == first_resource(&body)) {
            body.extend_from_slice(&next);
        }
        if body.len() > first_len {
            body = regroup_request(Signal::Metrics, &body, &[], &mut Unmetered).unwrap_or(body);
        }
        joined.push(body);
    }
    joined
}

fn first_resource(body: &[u8]) -> Option<&[u8]> {
    resources(body).next().map(Resource::identity)
}
