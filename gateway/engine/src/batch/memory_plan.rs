//! Divides the memory limit of the process. See `docs/contributing/memory.md`.

/// The range of the default budget for requests. More does not make one WAL writer faster.
const BUDGET_MIN: u64 = 8 << 20;
const BUDGET_MAX: u64 = 256 << 20;

/// The largest response that discovery accepts must fit, even if the budget is small.
const API_RESPONSES_MIN: u64 = 64 << 20;

/// Enough for the request that is being merged, and the one that is being compressed.
const PLAIN_BODIES_MAX: u64 = 4 << 20;

const SCRAPE_BATCH_MAX: u64 = 1 << 20;
const QUEUE_REQUESTS_MIN: u64 = 4 << 20;
const LARGE_REQUESTS_MIN: u64 = 16 << 20;

/// The bound of each use of memory, in bytes. Few are reached at the same time, so their sum exceeds
/// the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryPlan {
    /// The memory of the process (`--memory.limit`), or `u64::MAX` if it is unknown.
    pub limit: u64,
    /// All requests in flight (`--memory.budget`). The WAL derives its buffers from it.
    pub budget: u64,
    /// The most that one request can reserve. It takes up to twice its reservation.
    pub request_max: u64,
    /// The base for buffers whose early flush changes the output. They are also charged as state, so
    /// they need not shrink with the default budget.
    pub(super) held_data: u64,
    /// The part of the budget for which memory is kept free.
    pub burst: u64,
    /// Responses of discovery and cloud APIs, at any memory limit.
    pub api_responses: u64,
    /// The same if this is larger, because an inventory cannot be sent in smaller parts.
    pub inventories: u64,

    /// Connection buffers while no memory is spare.
    pub connections_min: u64,
    /// Further buffers for senders that cannot retry.
    pub lasting_connections: u64,
    /// Unsplit HTTP/2 frames, per server.
    pub large_frames: u64,
    /// Incomplete TCP messages, per listener and within the budget.
    pub incomplete_messages: u64,
    /// TCP messages that are parsed but not durable, per listener.
    pub parsed_messages: u64,
    /// The use of the budget up to which a TCP connection reads a full batch.
    pub full_read_threshold: u64,
    /// Buffered UDP packets, per listener.
    pub datagrams: u64,
    /// One Beats event.
    pub beats_event: u64,

    /// Large batches of all files and container logs.
    pub source_batches: u64,
    /// The lines that one `loki.source.cloudflare` has fetched.
    pub fetched_lines: u64,
    /// One Kafka fetch response. It allows for several brokers and a typical compression ratio.
    pub kafka_fetch: u64,
    /// Translated Kafka records, per receiver and signal.
    pub kafka_records: u64,
    /// Copies of one Kafka record's headers: about the default size limit of other receivers.
    pub kafka_headers: u64,

    /// One batch of a scrape that is split.
    pub scrape_batch: u64,
    /// The largest scrape whose conversion to OTLP fits in the budget.
    pub converted_scrape: u64,
    /// The batches of one scrape job, within the budget.
    pub scrape_output: u64,
    /// Connections that stay open between scrapes.
    pub scrape_connections: u64,
    /// The state that small scrape targets can always share.
    pub small_targets: u64,

    /// The records that one component's workers have read from the WAL.
    pub worker_rounds: u64,
    /// Sampled spans, until their output accepts them.
    pub sampled_spans: u64,
    /// One tenant's points in `otelcol.processor.interval`.
    pub interval_points: u64,
    /// One tenant's multiline blocks. They can be one line, which the next component may copy four
    /// times.
    pub pending_blocks: u64,
    /// The values that the stages of one `loki.process` worker parse.
    pub parsed_values: u64,
    /// The default for the series of `prometheus_pull`, so that a scrape of all of them fits.
    pub exposed_series: u64,
    /// The active series that all tenants track before they are charged as state.
    pub tenant_series: u64,

    /// The uncompressed bodies of the newest records that were compressed for the WAL.
    pub plain_bodies: u64,
    /// All open queues.
    pub open_queues: u64,
    /// One queue's requests in flight, and separately those that one destination has read ahead.
    pub queue_requests: u64,
    /// The merged requests of one destination's many tenants.
    pub merged_requests: u64,
    /// One destination's requests that wait for a permit.
    pub waiting_requests: u64,
    /// One destination's large requests in flight.
    pub large_requests: u64,
    /// One destination's profiles in flight beyond its usual concurrency, with their connections.
    pub profile_requests: u64,

    /// The memory that state leaves for code and kernel buffers.
    pub code_and_kernel: u64,
    /// Determines when the allocator purges. It is far below the limit, because freed memory that is
    /// still resident counts as used.
    pub purge_budget: u64,
}

/// One measurement of the resident memory, as each kind of user may count on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MeasuredMemory {
    /// The resident memory and the reserve for the next burst. State may grow into the rest.
    pub committed: u64,
    /// The free memory for one large request at a time.
    pub headroom: u64,
    /// The headroom without the reserves for bursts and flushes.
    pub spare: u64,
}

impl MemoryPlan {
    /// Divides `limit`. `budget` overrides the default budget for requests.
    pub fn new(limit: u64, budget: Option<u64>) -> Self {
        let request_max = (limit / 2).min(BUDGET_MAX);
        let held_data = budget.unwrap_or(request_max);
        let budget = budget.unwrap_or_else(|| (limit / 8).clamp(BUDGET_MIN, BUDGET_MAX));
        Self::divide(limit, budget, request_max, held_data)
    }

    #[inline]
    pub(super) fn divide(limit: u64, budget: u64, request_max: u64, held_data: u64) -> Self {
        let request_max = request_max.max(budget);
        Self {
            limit,
            budget,
            request_max,
            held_data,
            burst: budget.min(limit / 8),
            api_responses: request_max.max(API_RESPONSES_MIN),
            inventories: limit / 2,

            connections_min: budget / 4,
            lasting_connections: request_max / 2,
            large_frames: budget / 8,
            incomplete_messages: budget / 2,
            parsed_messages: budget / 4,
            full_read_threshold: budget / 3,
            datagrams: budget / 32,
            beats_event: request_max / 2,

            source_batches: budget / 4,
            fetched_lines: budget / 4,
            kafka_fetch: budget / 64,
            kafka_records: budget / 8,
            kafka_headers: request_max / 12,

            scrape_batch: (budget / 16).min(SCRAPE_BATCH_MAX),
            converted_scrape: budget / 6,
            scrape_output: budget / 4,
            scrape_connections: limit / 8,
            small_targets: limit / 32,

            worker_rounds: budget / 8,
            sampled_spans: budget / 4,
            interval_points: held_data / 4,
            pending_blocks: (held_data / 4).min(request_max / 8),
            parsed_values: request_max / 4,
            exposed_series: request_max / 4,
            tenant_series: budget / 4,

            plain_bodies: (budget / 8).min(PLAIN_BODIES_MAX),
            open_queues: limit / 2,
            queue_requests: (budget / 8).max(QUEUE_REQUESTS_MIN),
            merged_requests: budget / 4,
            waiting_requests: budget / 2,
            large_requests: (budget / 2).max(LARGE_REQUESTS_MIN),
            profile_requests: budget / 4,

            code_and_kernel: limit / 16,
            purge_budget: held_data.min(limit / 4),
        }
    }

    /// Derives the free memory of a process whose requests have `reserved` bytes of the budget, and
    /// whose state needs `flush` bytes for its next flush.
    pub fn measure(&self, resident: u64, reserved: u64, flush: u64) -> MeasuredMemory {
        // One burst is the margin for the allocator, code and the kernel.
        let headroom = self.limit.saturating_sub(resident + self.burst);
        MeasuredMemory {
            // The next burst needs the rest of the budget, and as much again for the WAL and delivery.
            committed: resident + 2 * self.burst.saturating_sub(reserved),
            headroom,
            spare: headroom.saturating_sub(2 * self.burst + flush),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::MemoryBudget;

    #[test]
    fn budgets_derive_from_the_limit_unless_overridden() {
        for (limit, flag, expected) in [
            (128, None, [16, 64, 32]),
            (512, None, [64, 256, 128]),
            (8192, None, [256, 256, 256]),
            (8192, Some(4), [4, 256, 4]),
            (8192, Some(1024), [1024, 1024, 1024]),
        ] {
            let plan = MemoryPlan::new(limit << 20, flag.map(|mib: u64| mib << 20));
            let sizes = [plan.budget, plan.request_max, plan.purge_budget];
            assert_eq!(sizes.map(|bytes| bytes >> 20), expected, "{plan:?}");
            assert_eq!(MemoryBudget::from_plan(&plan).plan(), plan);
        }
    }

    #[test]
    fn small_default_budget_causes_no_earlier_flush() {
        let [small, large] = [512 << 20, 8 << 30].map(|limit| MemoryPlan::new(limit, None));
        assert!(small.budget < large.budget);
        assert_eq!(small.interval_points, large.interval_points);
        assert_eq!(small.pending_blocks, large.pending_blocks);
    }
}
