//! Caches each target's `target_info`, because a client shards by series and so sends it in another
//! request than most series of the target.

use std::{collections::HashSet, sync::Arc};

use engine::batch::Tenant;
use parking_lot::Mutex;
use protos::{
    prometheus::{NAME, is_stale, series},
    write,
};

use crate::receiver::generation_cache::GenerationCache;

/// Larger labels apply only to their own request, so that one target cannot flush the cache.
const INFO_BYTES_MAX: usize = 32 << 10;

/// The field number of a request's series.
const SERIES: u32 = 1;

/// The tenant, the job and the instance.
type TargetKey = (Tenant, String, String);

/// A request that contains only the labels of a `target_info` series.
type EncodedInfo = Arc<[u8]>;

/// The latest `target_info` of the targets that were seen recently.
pub(super) type TargetInfoCache = GenerationCache<TargetKey, EncodedInfo>;

/// Caches the `target_info` series of a request, and returns those of all its targets.
pub(super) fn resolve(
    cache: &Mutex<TargetInfoCache>,
    tenant: &Tenant,
    request: &[u8],
) -> Vec<EncodedInfo> {
    let key = |(job, instance): (&str, &str)| (tenant.clone(), job.to_owned(), instance.to_owned());
    let mut targets = HashSet::new();
    for series in series(request) {
        let labels = series.labels();
        let target = (labels.get("job"), labels.get("instance"));
        targets.insert(target);

        // When the labels change, the old series' staleness marker can arrive after the new series.
        if labels.get(NAME) == "target_info"
            && labels.encoded().len() <= INFO_BYTES_MAX
            && series.samples().any(|sample| !is_stale(sample.value))
        {
            let mut info = Vec::new();
            write::bytes(&mut info, SERIES, labels.encoded());
            let bytes = target.0.len() + target.1.len() + info.len();
            cache.lock().insert(key(target), info.into(), bytes);
        }
    }

    let mut cache = cache.lock();
    let targets = targets.into_iter();
    targets
        .filter_map(|target| cache.get(key(target)))
        .collect()
}
