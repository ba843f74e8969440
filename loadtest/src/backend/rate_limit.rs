//! A limit on each tenant's samples per second, with Mimir's error message.

use std::{collections::HashMap, num::NonZeroU32, time::Duration};

use tokio::time::Instant;

/// The burst, as time at the limit.
const BURST: Duration = Duration::from_secs(1);

/// The time until which each tenant has used up its rate.
#[derive(Default)]
pub(super) struct IngestionLimiter(HashMap<String, Instant>);

impl IngestionLimiter {
    /// Returns whether a request is within the limit. Each tenant starts above it, so that even a
    /// slow sender is rejected at least once. A request that exceeds the burst delays later ones.
    pub(super) fn admit(&mut self, tenant: &str, samples: u64, rate: NonZeroU32) -> bool {
        let now = Instant::now();
        let used_until = self.0.entry(tenant.to_owned()).or_insert(now + 2 * BURST);
        if *used_until > now + BURST {
            return false;
        }

        *used_until = now.max(*used_until) + Duration::from_secs(samples) / rate.get();
        true
    }
}

pub(super) fn error_message(rate: NonZeroU32) -> String {
    format!(
        "the request has been rejected because the tenant exceeded the ingestion rate limit, set to \
         {rate} items/s with a maximum allowed burst of {rate}. This limit is applied on the total \
         number of samples, exemplars and metadata received across all distributors \
         (err-mimir-tenant-max-ingestion-rate). To adjust the related per-tenant limits, configure \
         -distributor.ingestion-rate-limit and -distributor.ingestion-burst-size, or contact your \
         service administrator."
    )
}
