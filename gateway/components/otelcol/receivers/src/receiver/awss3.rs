//! Replays a time range of an archive that `otelcol.exporter.awss3` or a Collector wrote to S3.
//!
//! It reads the `.json` and `.binpb` objects of each partition once, including those compressed with
//! gzip or zstd. `encoding` blocks add log objects in other formats, whose names must also start with
//! `logs_`. Its position is committed with the data, so a restart continues where it stopped.
//! Changing the range, the location or the signals starts a new replay. Each node of a cluster reads
//! the whole range, so run it on one node.
//!
//! The range selects whole partitions. Their items in the directory `_unpartitioned` are read last; an
//! object there that needs an `encoding` is forwarded whole. Each object returns to the tenant that it
//! records, to which the `tenancy` block applies. To bring Loki entries back, see
//! [Restore logs from an archive](../process/restore-logs.md).
//!
//! The Collector, and Corten up to 0.3.0, file data by the time of its arrival instead of its own, and
//! record no tenant. Their archives need a wider range, and the replay logs a warning.
//!
//! Objects are read in the order of the time in their ID, or of their upload if the ID is random.
//!
//! Objects are decoded and forwarded in pieces, so they can have any size. Only one record of an
//! encoding, or one resource of an OTLP request, must fit in the
//! [request maximum](topics/memory.md#requests-that-expand). Metrics are not split
//! ahead of a [component that needs all of them](topics/memory.md#components-that-combine-data-points).
//!
//! An object in archival storage is skipped, and so is a corrupt one from the piece that has the error.
//! That is logged, and makes the component unhealthy. Alloy's `sqs` block is not supported.
//!
//! ```alloy
//! otelcol.receiver.awss3 "default" {
//!     start_time = "2026-01-01 01:00"
//!     end_time   = "2026-01-02"
//!
//!     s3downloader {
//!         region    = "eu-west-1"
//!         s3_bucket = "telemetry"
//!         s3_prefix = "archive"
//!     }
//!
//!     output {
//!         logs = [otelcol.exporter.debug.default.input]
//!     }
//! }
//!
//! otelcol.exporter.debug "default" { }
//! ```

mod download;
mod format;
mod pieces;
mod unpartitioned;

use std::{
    collections::HashSet,
    ops::Range,
    sync::{Arc, Once},
    time::Duration,
};

use engine::{
    batch::{MetricUnit, Tenant},
    graph::{self, ComponentContext, ComponentError, Health, TenantRole},
};
use http::HeaderMap;
use jiff::{Timestamp, civil::DateTime, tz::TimeZone};
use otelcol_shared::{
    OutputBlock,
    handler::{AuthHandler, LogDecoder},
    output::SignalRouter,
    s3::{ArchiveArguments, ITEM_TIME_METADATA, S3Archive, TENANT_METADATA},
};
use protos::Signal;
use support::{
    ArgumentError,
    positions::{PositionStore, TargetPosition},
    source_output::{AttachedState, SourceOutput},
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::{
    download::{DownloadError, permanent},
    format::ObjectFormat,
    pieces::PieceReader,
};

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The seed of the hash in a position records the order in which its partition is being read.
const NAME_ORDER_SEED: u64 = 0;
const TIME_ORDER_SEED: u64 = 1;

/// The numbers of a position: the second of the partition, the hash of the last complete object, the
/// number of skipped objects, and the hash and the forwarded units of an incomplete object. The end of
/// the range is the second of the unpartitioned objects.
const POSITION_NAMES: [&str; 5] = [
    "partition",
    "object",
    "skipped",
    "partial_object",
    "partial_units",
];

/// Arguments of `otelcol.receiver.awss3`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    /// A time in the first partition to read: RFC 3339, or `YYYY-MM-DD HH:MM` or `YYYY-MM-DD` in UTC.
    #[attr]
    start_time: String,
    /// The end of the range, which is excluded.
    #[attr]
    end_time: String,
    /// The location of the archive.
    #[block]
    s3downloader: DownloaderBlock,
    /// Decodes the log objects that have a suffix. The first block that matches is used.
    #[block(name = "encoding")]
    encodings: Vec<EncodingBlock>,
    /// Where to send the data. Only the listed signals are read.
    #[block]
    output: OutputBlock,
}

/// The location of the archive.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct DownloaderBlock {
    #[squash]
    archive: ArchiveArguments,
    /// The AWS partition of `endpoint`.
    #[attr(default = "aws", unused = "signatures do not depend on the partition")]
    endpoint_partition_id: String,
}

/// Decodes the log objects that have a suffix.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct EncodingBlock {
    /// The handler of an `otelcol.encoding` component.
    #[attr]
    extension: AuthHandler,
    /// The end of the objects' names, without `.gz` or `.zst`. An empty suffix matches all.
    #[attr(default)]
    suffix: String,
}

/// A log decoder and the suffix of its objects.
type SuffixDecoder = (String, Arc<dyn LogDecoder>);

/// The `otelcol.receiver.awss3` component.
pub(crate) struct Component {
    archive: S3Archive,
    decoders: Vec<SuffixDecoder>,
    /// In Unix seconds.
    range: Range<u64>,
    outputs: SignalRouter,
    arrival_warning: Once,
    ctx: ComponentContext,
}

fn parse_time(argument: &'static str, text: &str) -> Result<u64, ArgumentError> {
    let time = text
        .parse::<Timestamp>()
        .or_else(|_| TimeZone::UTC.to_timestamp(text.parse::<DateTime>()?));
    time.ok().and_then(|time| u64::try_from(time.as_second()).ok()).ok_or_else(|| {
        ArgumentError::new(argument, format!("is not a valid time: {text:?}; expected RFC 3339, YYYY-MM-DD HH:MM or YYYY-MM-DD"))
    })
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let range = parse_time("start_time", &arguments.start_time)?
            ..parse_time("end_time", &arguments.end_time)?;
        if range.is_empty() {
            return Err(ArgumentError::new("end_time", "must be after start_time").into());
        }
        let mut decoders = Vec::new();
        for block in &arguments.encodings {
            let decoder = block.extension.log_decoder().map_err(|error| {
                ArgumentError::new("extension", format!("cannot be used: {error}"))
            })?;
            decoders.push((block.suffix.clone(), decoder));
        }
        Ok(Self {
            decoders,
            archive: S3Archive::new(&arguments.s3downloader.archive, false)?,
            outputs: arguments.output.outputs(&ctx),
            range,
            arrival_warning: Once::new(),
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
        stop.run_until_cancelled(Box::pin(self.replay()))
            .await
            .transpose()?;
        stop.cancelled().await;
        Ok(())
    }
}

impl Component {
    fn partition(&self, second: u64) -> String {
        self.archive
            .key_prefix(&self.archive.arguments.s3_prefix, second)
    }

    /// Identifies the replay to which a stored position belongs.
    fn replay_id(&self) -> u64 {
        let Range { start, end } = &self.range;
        let bucket = &self.archive.arguments.s3_bucket;
        let signals = Signal::ALL.map(|signal| {
            if self.outputs.for_signal(signal).is_empty() {
                "0"
            } else {
                "1"
            }
        });
        xxh3_64(
            format!(
                "{start} {end} {} {bucket}/{}",
                signals.concat(),
                self.partition(*start)
            )
            .as_bytes(),
        )
    }

    async fn replay(&self) -> Result<(), ComponentError> {
        let id = self.replay_id();
        let positions =
            PositionStore::open(self.ctx.services(), self.ctx.id(), POSITION_NAMES).await?;
        positions.retain(|other, _| other == id);
        let position = positions.for_key(id)?;

        let mut second = position
            .get()
            .map_or(self.range.start, |[second, ..]| second);
        // Partitions start on whole minutes, unless their format has seconds.
        let step = if self.partition(0) == self.partition(1) {
            60
        } else {
            1
        };

        // Local times repeat when daylight saving time ends.
        let mut visited = HashSet::new();
        while second < self.range.end {
            let prefix = self.partition(second);
            if visited.insert(xxh3_64(prefix.as_bytes())) {
                self.replay_partition(&prefix, second, &position).await;
            }
            second += step - second % step;
            tokio::task::coop::consume_budget().await;
        }
        let directory = &self.archive.arguments.s3_prefix;
        let prefix = self.archive.unpartitioned_prefix(directory);
        self.replay_partition(&prefix, self.range.end, &position)
            .await;

        let health = match position.get() {
            None => {
                let message = format!(
                    "found no objects in the time range, which starts at {:?}",
                    self.partition(self.range.start)
                );
                tracing::info!(component = %self.ctx.id(), "{message}");
                self.ctx.report_no_match(message);
                return Ok(());
            }
            Some([_, _, 0, ..]) => Health::healthy("replay is complete"),
            Some([_, _, skipped, ..]) => Health::unhealthy(format!(
                "replay is complete; objects skipped: {skipped} (see the log)"
            )),
        };
        tracing::info!(component = %self.ctx.id(), "{}", health.message);
        self.ctx.report(health);
        Ok(())
    }

    /// Reads a partition, and retries until that succeeds.
    async fn replay_partition(&self, prefix: &str, second: u64, position: &TargetPosition<5>) {
        while let Err(error) = self.read_partition(prefix, second, position).await {
            let message = format!("failed to read {prefix:?}; retrying: {error}");
            tracing::warn!(component = %self.ctx.id(), "{message}");
            self.ctx.report(Health::unhealthy(message));
            sleep(RETRY_INTERVAL).await;
        }
        self.ctx
            .report(Health::healthy(format!("replayed {prefix:?}")));
    }

    /// Forwards the objects that follow the stored position.
    async fn read_partition(
        &self,
        prefix: &str,
        second: u64,
        position: &TargetPosition<5>,
    ) -> Result<(), DownloadError> {
        let budget = self.ctx.services().memory();
        let keys = download::list_keys(&self.archive, prefix, budget).await?;
        let [_, last, ..] = position.get().unwrap_or_default();
        let (keys, seed) = skip_replayed(keys, last);
        for key in &keys {
            let name = key.strip_prefix(prefix).unwrap_or_default();
            let is_wanted = |signal: &Signal| {
                name.starts_with(&format!("{signal}_"))
                    && !self.outputs.for_signal(*signal).is_empty()
            };
            let Some(signal) = Signal::ALL.into_iter().find(is_wanted) else {
                continue;
            };
            if second == self.range.end && !self.may_overlap(name) {
                continue;
            }

            let object = xxh3_64_with_seed(key.as_bytes(), seed);
            match self
                .read_object(key, signal, [second, object], position)
                .await
            {
                Err(DownloadError::Permanent(error)) => {
                    let [_, _, skipped, partial, _] = position.get().unwrap_or_default();
                    let part = if partial == object {
                        "the rest of "
                    } else {
                        ""
                    };
                    tracing::error!(component = %self.ctx.id(), %key, "skipping {part}an object: {error}");
                    position.set([second, object, skipped + 1, 0, 0]);
                }
                result => result?,
            }
        }
        Ok(())
    }

    /// Forwards the pieces of an object that follow the stored position.
    async fn read_object(
        &self,
        key: &str,
        signal: Signal,
        [second, object]: [u64; 2],
        position: &TargetPosition<5>,
    ) -> Result<(), DownloadError> {
        let [_, last, skipped, partial, units] = position.get().unwrap_or_default();
        let forwarded = if partial == object { units } else { 0 };
        let outputs = self.outputs.for_signal(signal);
        let may_split =
            signal != Signal::Metrics || outputs.metric_consumers().unit() != MetricUnit::Batch;

        let format = ObjectFormat::from_key(key, signal, &self.decoders)?;
        let budget = self.ctx.services().memory();
        let (metadata, chunks) = download::get(&self.archive, key, &[], budget).await?;
        if !metadata.contains_key(ITEM_TIME_METADATA.0) {
            self.warn_of_arrival_time(key);
        }
        let output = SourceOutput::to(&self.ctx, outputs.clone());
        let output = match stored_tenant(&metadata)? {
            tenant if tenant.is_none() => output.for_default_tenant(),
            tenant => output.for_stored_tenant(tenant),
        };

        let has_other_partitions = second == self.range.end && format.is_otlp();
        let mut pieces = PieceReader::new(chunks, format, forwarded, may_split, budget);
        let mut is_refused = false;
        loop {
            let mut piece = pieces.next_piece().await?;
            if has_other_partitions {
                piece.payload = piece.payload.and_then(|all| self.select_range(key, &all));
            }
            let end = piece.end;
            let position_after = |is_refused: bool| {
                let skipped = skipped + u64::from(is_refused);
                match end {
                    Some(units) => [second, last, skipped, object, units],
                    None => [second, object, skipped, 0, 0],
                }
            };

            if let Some(payload) = piece.payload {
                let attached = AttachedState {
                    notes: position.to(position_after(is_refused)),
                    reservation: Some(piece.reservation),
                    ..AttachedState::default()
                };
                if Box::pin(output.forward(payload, attached)).await.is_err() {
                    tracing::error!(component = %self.ctx.id(), %key, "skipping a piece of an object: the pipeline refused its data");
                    is_refused = true;
                    position.set(position_after(is_refused));
                }
            } else {
                position.set(position_after(is_refused));
            }
            if end.is_none() {
                return Ok(());
            }
        }
    }

    fn warn_of_arrival_time(&self, key: &str) {
        self.arrival_warning.call_once(|| {
            tracing::warn!(
                component = %self.ctx.id(),
                %key,
                "the archive has objects that are filed by their time of arrival, so the replay \
                 misses items that arrived outside its range; widen the range by the longest delay"
            );
        });
    }
}

/// The tenant in an object's metadata. An invalid name must not fall back to the default tenant.
fn stored_tenant(metadata: &HeaderMap) -> Result<Tenant, DownloadError> {
    let name = metadata.get(TENANT_METADATA).map(|name| name.as_bytes());
    Tenant::new(&String::from_utf8_lossy(name.unwrap_or_default()))
        .map_err(|error| permanent(format!("its {TENANT_METADATA} is invalid: {error}")))
}

/// Returns the keys that follow the one with the hash `last`, and the seed for their hashes.
fn skip_replayed(mut keys: Vec<String>, last: u64) -> (Vec<String>, u64) {
    let find_last = |keys: &[String], seed| {
        keys.iter()
            .position(|key| xxh3_64_with_seed(key.as_bytes(), seed) == last)
    };
    let seed = if find_last(&keys, NAME_ORDER_SEED).is_some() {
        keys.sort();
        NAME_ORDER_SEED
    } else {
        TIME_ORDER_SEED
    };

    let replayed = find_last(&keys, seed).map_or(0, |index| index + 1);
    (keys.split_off(replayed), seed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_tenant_stays_local_and_must_be_valid() {
        let read = |name: &'static str| {
            let mut metadata = HeaderMap::new();
            metadata.insert(TENANT_METADATA, http::HeaderValue::from_static(name));
            stored_tenant(&metadata)
        };

        assert!(stored_tenant(&HeaderMap::new()).unwrap().is_none());
        assert_eq!(read("shop").unwrap().header_value(), Some("shop"));
        assert!(read("(local)shop").unwrap().is_local());
        assert!(matches!(read("a/b"), Err(DownloadError::Permanent(_))));
    }

    #[test]
    fn partition_continues_in_the_order_in_which_it_started() {
        let remaining = |last| skip_replayed(["c", "b", "a"].map(String::from).into(), last).0;

        assert_eq!(remaining(0), ["c", "b", "a"]);
        assert_eq!(remaining(xxh3_64_with_seed(b"b", TIME_ORDER_SEED)), ["a"]);
        assert_eq!(remaining(xxh3_64(b"b")), ["c"]);
    }
}
