//! The arguments of `loki.write`, and what delivery makes of them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::blocks::push_endpoint::{self, PushEndpoint};
use engine::{
    batch::{Codec, Merging, Tenant},
    delivery::{CatchUp, Endpoints, QueueSettings, QueueSize, Settings},
};
use syntax::ByteSize;

/// Where to send streams.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Labels that each stream gets which has none of the same name.
    #[attr(default)]
    pub external_labels: BTreeMap<String, String>,
    /// Streams that a batch may have for each tenant; the lines of others are dropped and counted.
    /// 0 is no bound.
    #[attr(default = 0)]
    pub max_streams: u64,
    /// A Loki.
    #[block(name = "endpoint")]
    pub endpoints: Vec<Endpoint>,
    /// A log of its own. Corten has one for all components, which is always on.
    #[block]
    pub wal: Option<Wal>,
}

/// A log of its own.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Wal {
    /// Whether lines are on disk before they are acknowledged.
    #[attr(
        default = true,
        unused = "lines are always on disk before they are acknowledged"
    )]
    pub enabled: bool,
    /// How long queued lines are still sent at shutdown. Overrides `--storage.drain-timeout` for
    /// this component. Lines that are left stay in the WAL.
    #[attr]
    pub drain_timeout: Option<Duration>,
    /// How rarely the log is read.
    #[attr(unused = "lines are sent as they come, and the WAL is not read at intervals")]
    pub max_read_frequency: Option<Duration>,
    /// How long lines are kept that are not sent.
    #[attr(unused = "what is not sent stays in the WAL, whatever its age")]
    pub max_segment_age: Option<Duration>,
    /// How often the log is read.
    #[attr(unused = "lines are sent as they come, and the WAL is not read at intervals")]
    pub min_read_frequency: Option<Duration>,
}

/// A Loki, and how it is spoken to.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Endpoint {
    #[squash]
    pub push: PushEndpoint,
    /// Bytes without compression up to which lines are gathered into one request.
    #[attr(default = "1MiB")]
    pub batch_size: ByteSize,
    /// How long the first lines of a request wait for others. They are on disk meanwhile, and their
    /// senders have been answered.
    #[attr(default = "1s")]
    pub batch_wait: Duration,
    /// Whose lines are that say nothing of it: the header `X-Scope-OrgID`.
    #[attr(default)]
    pub tenant_id: String,
    /// The queue in the log.
    #[block(default)]
    pub queue_config: QueueConfig,
}

/// The queue of an endpoint.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct QueueConfig {
    /// Whether a sender waits for room in a full queue, for some seconds, before it is told to come
    /// back later. Nothing is dropped in either case.
    #[attr(default = true)]
    pub block_on_overflow: bool,
    /// Bytes that each tenant's queue may hold; when it is not set, only the budget of the log bounds
    /// it.
    #[attr]
    pub capacity: Option<ByteSize>,
    /// How long queued lines are still sent at shutdown. The longest `drain_timeout` in the
    /// component overrides `--storage.drain-timeout` for it. Lines that are left stay in the WAL.
    #[attr]
    pub drain_timeout: Option<Duration>,
    /// Requests under way at once to the endpoint. No two of them have a stream in common, so that
    /// none gets out of order.
    #[attr(default = 1)]
    pub min_shards: u64,
}

/// What is wrong with an argument: its name, and a sentence.
type Wrong = (&'static str, String);

/// Requests under way at once to one endpoint: each has a connection and its body in memory.
const SHARDS_MAX: u64 = 1000;

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        let queues = self.queues(&"".into());
        queues.map(drop).map_err(|message| ("endpoint", message))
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

    /// The endpoints as those of this component.
    pub(super) fn queues(&self, component: &Arc<str>) -> Result<Arc<Endpoints>, String> {
        let endpoints = self.endpoints.iter();
        let endpoints = endpoints.map(|endpoint| (&endpoint.push, endpoint.tenant_id.as_str()));
        push_endpoint::endpoints(component, endpoints)
    }
}

impl QueueConfig {
    fn check(&self) -> Result<(), Wrong> {
        if self.capacity.is_some_and(|capacity| capacity.0 == 0) {
            return Err(("capacity", "must be above zero".to_owned()));
        }
        if self.min_shards > SHARDS_MAX {
            return Err(("min_shards", format!("must be at most {SHARDS_MAX}")));
        }
        Ok(())
    }
}

impl Endpoint {
    fn check(&self) -> Result<(), Wrong> {
        self.tenant().map_err(|message| ("tenant_id", message))?;
        if self.batch_size.0 == 0 {
            return Err(("batch_size", "must be above zero".to_owned()));
        }
        Ok(())
    }

    /// Whose lines are that say nothing of it.
    ///
    /// # Errors
    /// If it can be no tenant.
    pub(super) fn tenant(&self) -> Result<Tenant, String> {
        Tenant::new(&self.tenant_id).map_err(|error| error.to_string())
    }

    /// How delivery goes about it.
    pub(super) fn settings(&self) -> Settings {
        let queue = &self.queue_config;
        let size = queue.capacity.map_or(QueueSize::Unbounded, |capacity| {
            QueueSize::Bytes(capacity.0)
        });
        let wait = u64::try_from(self.batch_wait.as_millis()).unwrap_or(u64::MAX);
        Settings {
            queue: Some(QueueSettings {
                size,
                consumers: usize::try_from(queue.min_shards.max(1)).unwrap_or(1),
                block_on_overflow: queue.block_on_overflow,
                merging: Some(Merging {
                    items: u64::MAX,
                    items_max: 0,
                    wait_milliseconds: wait,
                }),
                merge_bytes_max: self.batch_size.0,
                catch_up: CatchUp::InOrder,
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

    fn arguments(text: &str) -> Result<Arguments, String> {
        common::testing::decode(text)
    }

    #[test]
    fn the_defaults_are_those_of_alloy() {
        let read = arguments(r#"endpoint { url = "http://loki:3100/loki/api/v1/push" }"#).unwrap();
        let endpoint = &read.endpoints[0];
        let settings = endpoint.settings();
        let queue = settings.queue.unwrap();
        assert_eq!(queue.merge_bytes_max, 1 << 20);
        assert_eq!(queue.merging.unwrap().wait_milliseconds, 1000);
        assert_eq!((queue.consumers, queue.size), (1, QueueSize::Unbounded));
    }

    #[test]
    fn what_cannot_be_meant_is_refused_by_name() {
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
            let error = arguments(text).unwrap_err();
            assert!(error.contains(argument), "{text}: {error}");
        }
        for taken in [
            "wal { enabled = true }",
            "wal {\n enabled = false\n max_segment_age = \"1h\"\n}",
            "endpoint {\n url = \"http://a\"\n queue_config { drain_timeout = \"1s\" }\n}",
        ] {
            arguments(taken).unwrap();
        }
    }

    #[test]
    fn longest_drain_timeout_applies() {
        let endpoint =
            "endpoint {\n url = \"http://a\"\n queue_config { drain_timeout = \"9s\" }\n}";
        let both = arguments(&format!("{endpoint}\nwal {{ drain_timeout = \"2s\" }}")).unwrap();
        assert_eq!(both.drain_timeout(), Some(Duration::from_secs(9)));
        assert_eq!(arguments("").unwrap().drain_timeout(), None);
    }
}
