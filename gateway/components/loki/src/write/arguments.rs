//! The arguments of `loki.write`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    batch::{Codec, MergeSettings, Tenant},
    delivery::{CatchUp, DeliverySettings, EndpointSet, QueueSettings, QueueSize},
    graph::ComponentError,
};
use support::{
    ArgumentError,
    blocks::push_endpoint::{self, PushEndpoint},
};
use syntax::ByteSize;

/// The arguments of `loki.write`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Labels to add to every stream that does not already have them.
    #[attr(default)]
    pub external_labels: BTreeMap<String, String>,
    /// Maximum number of streams per tenant in one batch. Lines of further streams are dropped and
    /// counted. 0 is unlimited.
    #[attr(default = 0)]
    pub max_streams: u64,
    /// A Loki to send lines to.
    #[block(name = "endpoint")]
    pub endpoints: Vec<EndpointBlock>,
    /// Alloy's WAL settings. Corten has one WAL for all components, which is always enabled.
    #[block]
    pub wal: Option<WalBlock>,
}

/// Alloy's WAL settings.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct WalBlock {
    /// Whether lines are written to disk before they are acknowledged.
    #[attr(
        default = true,
        unused = "lines are always written to disk before they are acknowledged"
    )]
    pub enabled: bool,
    /// How long queued lines are still sent at shutdown. Overrides `--storage.drain-timeout` for
    /// this component. Lines that are left stay in the WAL.
    #[attr]
    pub drain_timeout: Option<Duration>,
    /// Maximum interval between reads of the WAL.
    #[attr(unused = "lines are sent as they arrive; the WAL is not polled")]
    pub max_read_frequency: Option<Duration>,
    /// How long unsent lines are kept.
    #[attr(unused = "unsent lines stay in the WAL regardless of their age")]
    pub max_segment_age: Option<Duration>,
    /// Minimum interval between reads of the WAL.
    #[attr(unused = "lines are sent as they arrive; the WAL is not polled")]
    pub min_read_frequency: Option<Duration>,
}

/// A Loki to send lines to.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct EndpointBlock {
    #[squash]
    pub push: PushEndpoint,
    /// Maximum uncompressed size of a request.
    #[attr(default = "1MiB")]
    pub batch_size: ByteSize,
    /// How long a request waits for more lines. The lines are already on disk and acknowledged
    /// during this time.
    #[attr(default = "1s")]
    pub batch_wait: Duration,
    /// The tenant, sent as `X-Scope-OrgID`, of lines that have no `__tenant_id__` label and no
    /// tenant from a login.
    #[attr(default)]
    pub tenant_id: String,
    /// Whether the backend accepts lines that are over an hour behind the newest of their stream. Lines
    /// are then sent at once, without waiting for the backlog of another cluster node.
    #[attr(default = false)]
    pub accepts_out_of_order: bool,
    /// Settings of the endpoint's queue in the WAL.
    #[block(default)]
    pub queue_config: QueueConfig,
}

/// Settings of an endpoint's queue.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct QueueConfig {
    /// Whether a client waits some seconds for space in a full queue before it is told to retry.
    /// If another destination queues the same lines, they are dropped for this endpoint instead.
    #[attr(default = true)]
    pub block_on_overflow: bool,
    /// Maximum size of the queued lines and their structured metadata, per tenant and shard. As in
    /// Alloy, it is at least `batch_size`, and excludes the batches that are being filled and sent. By
    /// default, only the WAL's budget limits the queue.
    #[attr]
    pub capacity: Option<ByteSize>,
    /// How long queued lines are still sent at shutdown. The longest `drain_timeout` in the
    /// component overrides `--storage.drain-timeout` for it. Lines that are left stay in the WAL.
    #[attr]
    pub drain_timeout: Option<Duration>,
    /// Maximum number of requests in flight to the endpoint. A backlog is divided among them by
    /// stream, so each stream stays in order.
    #[attr(default = 1)]
    pub min_shards: u64,
}

/// The limit of `min_shards`. Each request in flight needs a connection and memory for its body.
const SHARDS_MAX: u64 = 1000;

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let queues = self.queues(&"".into());
        queues
            .map(drop)
            .map_err(|message| ArgumentError::new("endpoint", message))
    }

    /// The longest `drain_timeout` that is set.
    pub(super) fn drain_timeout(&self) -> Option<Duration> {
        let queues = self
            .endpoints
            .iter()
            .map(|one| one.queue_config.drain_timeout);
        queues
            .chain(self.wal.iter().map(|wal| wal.drain_timeout))
            .max()?
    }

    /// Maps the endpoints to the queues of this component.
    pub(super) fn queues(&self, component: &Arc<str>) -> Result<Arc<EndpointSet>, ComponentError> {
        let endpoints = self.endpoints.iter();
        let endpoints = endpoints.map(|endpoint| (&endpoint.push, endpoint.tenant_id.as_str()));
        push_endpoint::endpoints(component, endpoints)
    }
}

impl QueueConfig {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.capacity.is_some_and(|capacity| capacity.0 == 0) {
            return Err(ArgumentError::new("capacity", "must be greater than zero"));
        }
        if self.min_shards > SHARDS_MAX {
            return Err(ArgumentError::new(
                "min_shards",
                format!("must be at most {SHARDS_MAX}"),
            ));
        }
        Ok(())
    }
}

impl EndpointBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        self.tenant()
            .map_err(|message| ArgumentError::new("tenant_id", message))?;
        if self.batch_size.0 == 0 {
            return Err(ArgumentError::new(
                "batch_size",
                "must be greater than zero",
            ));
        }
        Ok(())
    }

    /// The default tenant.
    ///
    /// # Errors
    /// Fails if `tenant_id` is not a valid tenant name.
    pub(super) fn tenant(&self) -> Result<Tenant, ComponentError> {
        Tenant::new(&self.tenant_id).map_err(ComponentError::from)
    }

    /// The delivery settings.
    pub(super) fn settings(&self) -> DeliverySettings {
        let queue = &self.queue_config;
        let size = queue.capacity.map_or(QueueSize::Unbounded, |capacity| {
            // Each of Alloy's shards queues at least one batch, fills another and sends a third.
            let batch = self.batch_size.0;
            let shard = capacity
                .0
                .max(batch)
                .saturating_add(batch.saturating_mul(2));
            QueueSize::LineBytes(shard.saturating_mul(queue.min_shards.max(1)))
        });
        let wait = u64::try_from(self.batch_wait.as_millis()).unwrap_or(u64::MAX);
        DeliverySettings {
            queue: Some(QueueSettings {
                size,
                consumers: usize::try_from(queue.min_shards.max(1)).unwrap_or(1),
                consumers_argument: "min_shards",
                size_argument: Some("batch_size"),
                block_on_overflow: queue.block_on_overflow,
                merging: Some(MergeSettings {
                    items: u64::MAX,
                    items_max: 0,
                    wait_milliseconds: wait,
                }),
                merge_bytes_max: self.batch_size.0,
                request_bytes_max: Some(self.batch_size.0),
                catch_up: CatchUp::InOrder,
                accepts_out_of_order: self.accepts_out_of_order,
                ..QueueSettings::default()
            }),
            retry: self.push.retry(),
            codec: Codec::Snappy,
            context_keys: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode_arguments(text: &str) -> Result<Arguments, String> {
        support::testing::decode(text)
    }

    #[test]
    fn defaults_match_alloy() {
        let read =
            decode_arguments(r#"endpoint { url = "http://loki:3100/loki/api/v1/push" }"#).unwrap();
        let endpoint = &read.endpoints[0];
        let settings = endpoint.settings();
        let queue = settings.queue.unwrap();
        assert_eq!(queue.merge_bytes_max, 1 << 20);
        assert_eq!(queue.merging.unwrap().wait_milliseconds, 1000);
        assert_eq!((queue.consumers, queue.size), (1, QueueSize::Unbounded));
    }

    #[test]
    fn errors_name_the_invalid_argument() {
        for (text, argument) in [
            (
                "endpoint {\n url = \"http://a\"\n tenant_id = \"a/b\"\n}",
                "tenant_id",
            ),
            (
                "endpoint {\n url = \"http://a\"\n headers = {\"a b\" = \"c\"}\n}",
                "headers",
            ),
        ] {
            let error = decode_arguments(text).unwrap_err();
            assert!(error.contains(argument), "{text}: {error}");
        }
        for taken in [
            "wal { enabled = true }",
            "wal {\n enabled = false\n max_segment_age = \"1h\"\n}",
            "endpoint {\n url = \"http://a\"\n queue_config { drain_timeout = \"1s\" }\n}",
        ] {
            decode_arguments(taken).unwrap();
        }
    }

    #[test]
    fn longest_drain_timeout_applies() {
        let endpoint =
            "endpoint {\n url = \"http://a\"\n queue_config { drain_timeout = \"9s\" }\n}";
        let both =
            decode_arguments(&format!("{endpoint}\nwal {{ drain_timeout = \"2s\" }}")).unwrap();
        assert_eq!(both.drain_timeout(), Some(Duration::from_secs(9)));
        assert_eq!(decode_arguments("").unwrap().drain_timeout(), None);
    }

    #[test]
    fn capacity_applies_to_each_shard() {
        for (capacity, shards, mebibytes) in [("10MiB", 4, 48), ("1KiB", 1, 3)] {
            let queue = format!("capacity = {capacity:?}\nmin_shards = {shards}");
            let text = format!(
                "endpoint {{\nurl = \"http://loki/push\"\nqueue_config {{\n{queue}\n}}\n}}"
            );
            let settings = decode_arguments(&text).unwrap().endpoints[0].settings();
            assert_eq!(
                settings.queue.unwrap().size,
                QueueSize::LineBytes(mebibytes << 20)
            );
        }
    }
}
