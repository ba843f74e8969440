//! Polls Amazon CloudWatch Logs for events.
//!
//! The credentials need `logs:FilterLogEvents`, and `logs:DescribeLogGroups` unless the groups are
//! named. STS provides the `cloud.account.id` attribute. `AWS_ENDPOINT_URL_CLOUDWATCH_LOGS` and
//! `AWS_ENDPOINT_URL_STS` override the endpoints.
//!
//! Checkpoints are committed with the events, so a restart continues at the next event. Each node
//! of a cluster reads all events, so run the receiver on one node.
//!
//! CloudWatch selects events by their timestamp, not by their arrival. Each poll therefore reads an
//! `overlap` again, and forwards only the events that are new. An event that arrives more than `delay`
//! plus `overlap` after its timestamp can be missed. For slower sources, raise one of them or use a
//! subscription with `loki.source.awsfirehose`.
//!
//! ```alloy
//! otelcol.receiver.awscloudwatch "default" {
//!     region = "eu-west-1"
//!
//!     logs {
//!         initial_lookback = "1h"
//!
//!         groups {
//!             autodiscover {
//!                 prefix = "/aws/lambda/"
//!             }
//!         }
//!     }
//!
//!     output {
//!         logs = [otelcol.exporter.debug.default.input]
//!     }
//! }
//!
//! otelcol.exporter.debug "default" { }
//! ```

mod api;
mod arguments;
mod checkpoint;
mod overlap;
mod records;

use std::{collections::HashMap, sync::Arc, time::Duration};

use engine::{
    batch::{BatchContext, WorkingMemory},
    graph::{self, ComponentContext, ComponentError, Health, TenantRole},
};
use futures::{FutureExt, StreamExt, stream};
use protos::Signal;
use support::{
    clock,
    positions::PositionStore,
    rate_limited_log::RateLimitedLog,
    response_memory,
    source_output::{AttachedState, SourceOutput},
};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use self::{
    api::{LogSelection, LogsClient},
    arguments::{Arguments, LogsBlock},
    checkpoint::Checkpoint,
    overlap::PollOverlap,
};

/// Selections that are read concurrently. Some regions allow only five requests per second.
const CONCURRENT_READS_MAX: usize = 4;

/// Checkpoints that are kept for selections that are no longer read, in case they return.
const UNUSED_CHECKPOINTS_MAX: usize = 1000;

/// How far the checkpoint of an idle selection trails the end of a poll. Late events in this range
/// are still found, and a longer range makes each search slower.
const IDLE_LOOKBACK: Duration = Duration::from_secs(3600);

/// The `otelcol.receiver.awscloudwatch` component.
pub(crate) struct Component {
    arguments: Arguments,
    logs: LogsBlock,
    /// Where a selection without a checkpoint starts, in Unix milliseconds.
    start: u64,
    outputs: graph::Fanout,
    limits: RateLimitedLog,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let logs = arguments.logs.clone().unwrap_or_default();
        let start = match logs.initial_lookback {
            Duration::ZERO => 0,
            lookback => milliseconds_ago(lookback),
        };
        let outputs = arguments
            .output
            .outputs(&ctx)
            .for_signal(Signal::Logs)
            .clone();
        Ok(Self {
            arguments,
            logs,
            start,
            outputs,
            limits: RateLimitedLog::for_component(&ctx),
            ctx,
        })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::AssignsUnderPolicy
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        stop.run_until_cancelled(self.poll_periodically().boxed())
            .await
            .unwrap_or(Ok(()))
    }
}

fn milliseconds_ago(age: Duration) -> u64 {
    Duration::from_nanos(clock::nanoseconds())
        .saturating_sub(age)
        .as_millis() as u64
}

impl Component {
    async fn poll_periodically(&self) -> Result<(), ComponentError> {
        self.ctx
            .report(Health::healthy("the first poll is in progress"));
        let positions = PositionStore::open(
            self.ctx.services(),
            self.ctx.id(),
            ["checkpoint", "ingestion"],
        )
        .await?;
        let mut ticks = interval(self.logs.poll_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut client = None;
        let mut overlaps = HashMap::new();
        loop {
            ticks.tick().await;
            let budget = self.ctx.services().memory().clone();
            let mut is_any_read = false;
            let poll = self.poll(&mut client, &positions, &mut overlaps, &mut is_any_read);
            let result = response_memory::scope(budget, poll).await;
            match result {
                Ok(()) if overlaps.is_empty() => self
                    .ctx
                    .report_no_match("no CloudWatch log group matches the groups block"),
                Ok(()) => self.ctx.report(Health::healthy("the last poll succeeded")),
                Err(error) => {
                    tracing::warn!(component = %self.ctx.id(), "{error}; retrying at the next poll");
                    self.ctx.report_failure(error, is_any_read);
                }
            }
        }
    }

    /// Reads all selections, even if some fail. After a failure, the credentials are looked up again.
    async fn poll(
        &self,
        cached: &mut Option<LogsClient>,
        positions: &PositionStore<2>,
        overlaps: &mut HashMap<u64, Option<PollOverlap>>,
        is_any_read: &mut bool,
    ) -> Result<(), ComponentError> {
        let client = match cached.take() {
            Some(client) => client,
            None => LogsClient::connect(&self.arguments).await?,
        };
        let groups = self.logs.groups.clone().unwrap_or_default();
        let selections = client.selections(&groups, &self.limits).await?;
        let selections: HashMap<u64, &LogSelection> = selections
            .iter()
            .map(|selection| (client.key(selection), selection))
            .collect();
        positions.retain_latest(UNUSED_CHECKPOINTS_MAX, |key| selections.contains_key(&key));
        positions.set_targets(Some(selections.keys().copied().collect()));
        *overlaps = selections
            .keys()
            .map(|key| (*key, overlaps.remove(key).flatten()))
            .collect();

        let mut reads = Vec::new();
        for (key, overlap) in overlaps {
            reads.push(
                self.read(&client, selections[key], positions, overlap)
                    .boxed(),
            );
        }
        let results = stream::iter(reads)
            .buffer_unordered(CONCURRENT_READS_MAX)
            .collect::<Vec<_>>()
            .boxed()
            .await;
        *is_any_read = results.iter().any(Result::is_ok);
        results
            .into_iter()
            .collect::<Result<(), ComponentError>>()?;
        *cached = Some(client);
        Ok(())
    }

    /// Forwards the events that follow the checkpoint, and late ones before it.
    async fn read(
        &self,
        client: &LogsClient,
        selection: &LogSelection,
        positions: &PositionStore<2>,
        overlap: &mut Option<PollOverlap>,
    ) -> Result<(), ComponentError> {
        let position = positions.for_key(client.key(selection))?;
        let end = milliseconds_ago(
            self.logs
                .delay
                .unwrap_or(self.logs.poll_interval.saturating_mul(2)),
        );
        let [stored, mut ingestion] = position
            .get()
            .unwrap_or([Checkpoint::before(self.start).0, 0]);
        // A restart must not move the start of `initial_lookback`.
        position.set([stored, ingestion]);
        let start_from = clock::of_rfc3339(&self.logs.start_from).unwrap_or(0) / 1_000_000;
        let start = Checkpoint(stored).max(Checkpoint::before(start_from));
        if start.time() >= end {
            return Ok(());
        }

        let polled_at = milliseconds_ago(Duration::ZERO);
        let overlap_before = |time: u64| {
            time.saturating_sub(self.logs.overlap.as_millis() as u64)
                .max(start_from)
        };
        let output = SourceOutput::to(&self.ctx, self.outputs.clone()).for_default_tenant();
        let overlap = overlap.get_or_insert_with(|| {
            PollOverlap::restore(
                overlap_before(start.time()),
                ingestion,
                output.buffer_charge(),
            )
        });
        // After a failure, new events take precedence.
        let reads_overlap = !std::mem::replace(&mut overlap.is_interrupted, true);
        let from = if reads_overlap {
            overlap.start.min(start.time())
        } else {
            start.time()
        };

        let mut request = selection.request(from, end, self.logs.max_events_per_request);
        let mut current = Checkpoint::before(from);
        loop {
            let mut context = BatchContext::default();
            let mut memory = WorkingMemory::new(self.ctx.services().memory(), &context);
            let page = client.events(selection, &request, &mut memory).await;
            let mut page = page.map_err(|error| {
                error.context(format!(
                    "failed to read the log group {:?}",
                    selection.group
                ))
            })?;
            memory.attach_all(&mut context)?;
            page.events.retain(|event| {
                overlap.admit_event(event, current.advance(event.timestamp) > start)
            });
            if overlap.evict_surplus(overlap_before(end)) {
                self.limits.limit_reached(
                    "overlap",
                    format_args!(
                        "the log group {:?} has more events than logs.overlap can cover; raise logs.delay if events arrive late",
                        selection.group
                    ),
                );
            }
            if reads_overlap && current >= start {
                ingestion = overlap.newest_ingestion.min(polled_at);
            }
            if !page.events.is_empty() {
                let payload = records::encode_events(client, &selection.group, page.events);
                let attached = AttachedState {
                    notes: position.to([current.max(start).0, ingestion]),
                    reservation: context.reservation,
                    ..AttachedState::default()
                };
                if let Err(refused) = Box::pin(output.forward(payload, attached)).await {
                    refused.skip();
                }
            }
            if !api::next_page(&mut request, page.next_token)? {
                break;
            }
        }
        let idle = Checkpoint::before(end.saturating_sub(IDLE_LOOKBACK.as_millis() as u64));
        overlap.is_interrupted = false;
        if reads_overlap {
            overlap.advance_to(overlap_before(end));
            ingestion = overlap.newest_ingestion.min(polled_at);
        }
        position.set([idle.max(current).max(start).0, ingestion]);
        Ok(())
    }
}
