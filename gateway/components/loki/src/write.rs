//! Sends streams of log lines to Loki.
//!
//! Each endpoint has a queue of its own in the log for each tenant, so a Loki that is down costs only
//! its own lag. What a queue holds are push requests, ready to be sent: a retry, also after a crash,
//! sends the same lines with the same times, which Loki recognises and does not store twice.
//!
//! ```alloy
//! loki.write "default" {
//!     endpoint {
//!         url       = "http://loki:3100/loki/api/v1/push"
//!         tenant_id = "shop"
//!
//!         basic_auth {
//!             username = "corten"
//!             password = sys.env("PASSWORD")
//!         }
//!     }
//! }
//! ```

mod arguments;
mod backend;
mod encode;
mod metrics;

use std::{collections::BTreeMap, sync::Arc};

use backend::Backend;
use encode::Encoder;
use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Loki, QueueKey, Refusal, Signal, Staged, Tenant},
    delivery::{Family, QueueName, Sender, admit},
    graph::{self, ComponentContext},
};
use futures::future::try_join_all;
use metrics::WriteMetrics;
use tokio_util::sync::CancellationToken;

use super::{LogsReceiver, ReceiverExports};

pub use arguments::Arguments;

/// A writer to all of its endpoints.
pub struct Component {
    ctx: ComponentContext,
    external_labels: Vec<(String, String)>,
    max_streams: usize,
    drain_timeout: Option<std::time::Duration>,
    ends: Vec<End>,
}

/// An endpoint.
struct End {
    sender: Arc<Sender>,
    /// Whose lines are that say nothing of it themselves.
    tenant: Tenant,
    batch_bytes: usize,
    metrics: WriteMetrics,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let queues = arguments.queues(ctx.id())?;
        let mut ends: Vec<End> = Vec::new();
        let pauses = Arc::default();
        for (number, endpoint) in arguments.endpoints.iter().enumerate() {
            let metrics = WriteMetrics::new(&ctx, &endpoint.push.host());
            let backend = Backend::new(endpoint, metrics.clone())?;
            admit(&ctx, &backend)?;
            let settings = endpoint.settings();
            let sender = Sender::of(
                Family::Loki,
                QueueName::Endpoint(queues.clone(), number),
                ctx.clone(),
                settings,
                Arc::new(backend),
            );
            ends.push(End {
                sender: Arc::new(sender.sharing(&pauses)),
                tenant: endpoint.tenant()?,
                batch_bytes: usize::try_from(endpoint.batch_size.0).unwrap_or(usize::MAX),
                metrics,
            });
        }
        Ok(Self {
            ctx,
            drain_timeout: arguments.drain_timeout(),
            external_labels: arguments.external_labels.into_iter().collect(),
            max_streams: usize::try_from(arguments.max_streams).unwrap_or(usize::MAX),
            ends,
        })
    }

    fn exports(&self) -> ReceiverExports {
        ReceiverExports {
            receiver: LogsReceiver(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let shutdown = self.ctx.services().shutdown();
        shutdown.set_timeout(self.ctx.id(), self.drain_timeout);
        let runs = self.ends.iter().map(|end| end.sender.run(stop.clone()));
        match self.ends.is_empty() {
            true => stop.cancelled().await,
            false => drop(try_join_all(runs).await?),
        }
        Ok(())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let loki = batch.payload.loki()?;
            let mut staged = Staged::nothing();
            // What two endpoints want of the same tenant is one body, which the log keeps once.
            let mut made: BTreeMap<(Tenant, usize), Made> = BTreeMap::new();
            for end in &self.ends {
                let fallback = match end.tenant.as_str() {
                    "" => &batch.context.tenant,
                    _ => &end.tenant,
                };
                let key = (fallback.clone(), end.batch_bytes);
                let bodies = match made.entry(key) {
                    std::collections::btree_map::Entry::Occupied(made) => made.into_mut(),
                    std::collections::btree_map::Entry::Vacant(place) => {
                        place.insert(self.make(loki, fallback, end.batch_bytes))
                    }
                };
                end.stage(bodies, &mut staged).await?;
            }
            Ok(staged)
        })
    }
}

/// Requests by tenant.
struct Made {
    requests: Vec<(Tenant, bytes::Bytes, u64)>,
    rejected: Vec<Rejected>,
}

/// A stream that cannot be sent.
#[derive(Debug, PartialEq, Eq)]
struct Rejected {
    tenant: Tenant,
    reason: &'static str,
    message: String,
    entries: u64,
    bytes: u64,
}

impl Component {
    /// The requests that become of these streams, for an endpoint with this tenant.
    fn make(&self, loki: &Loki, fallback: &Tenant, bytes_max: usize) -> Made {
        let mut encoder = Encoder::new(&self.external_labels, self.max_streams, bytes_max);
        for stream in loki.streams() {
            encoder.add(stream, fallback);
        }
        encoder.finish()
    }
}

impl End {
    async fn stage(&self, made: &Made, staged: &mut Staged) -> Result<(), Refusal> {
        for (tenant, body, items) in &made.requests {
            let key = QueueKey {
                signal: Signal::Logs,
                tenant: tenant.clone(),
            };
            staged.merge(self.sender.stage_body(key, body.clone(), *items).await?);
        }
        for rejected in &made.rejected {
            let Rejected {
                tenant,
                reason,
                entries,
                bytes,
                ..
            } = rejected;
            self.metrics.dropped(tenant, reason, *entries, *bytes);
        }
        let rejected = made.rejected.iter().map(|rejected| rejected.entries).sum();
        staged.rejected = staged.rejected.max(rejected);
        if let (None, Some(first)) = (&staged.rejection, made.rejected.first()) {
            staged.rejection = Some(first.message.clone());
        }
        Ok(())
    }
}
