//! Pulls the HTTP request logs of a Cloudflare zone from the Logpull API.
//!
//! ```alloy
//! loki.source.cloudflare "shop" {
//!     api_token  = sys.env("TOKEN")
//!     zone_id    = "023e105f4ecef8ad9ca31a8372d0c353"
//!     labels     = {job = "cloudflare"}
//!     forward_to = [loki.write.default.receiver]
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://127.0.0.1:3100/loki/api/v1/push"
//!     }
//! }
//! ```
//!
//! The position is stored in the same WAL commit as the entries. Cloudflare makes logs available
//! after a minute, and keeps them for a week if log retention is enabled for the zone. Failed
//! requests are retried indefinitely, whereas Alloy stops after five attempts. A range that exceeds a
//! quarter of `--memory.budget` is forwarded in parts, which a retry can duplicate.

use std::{
    collections::BTreeMap,
    env,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use engine::{
    batch::{Labels, LokiEntry, LokiPayload},
    graph::{self, ComponentContext, ComponentError, ErrorContext, Health},
    net::client::PooledBody,
    relabel::RelabelRules,
};
use futures::future::try_join_all;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header::AUTHORIZATION};
use http_body_util::BodyExt;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use serde::Deserialize;
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments},
    component_metrics::{counter, gauge},
};
use syntax::Secret;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    super::LogsReceiver,
    labeler::EntryLabeler,
    positions::PositionStore,
    positions_file,
    source_output::{AttachedState, PipelineRefused, SourceOutput},
};
use crate::text;

/// Default API URL.
const API: &str = "https://api.cloudflare.com/client/v4";

/// Logs younger than this are not available yet.
const DELAY: Duration = Duration::from_secs(60);

/// Maximum time range of one request.
const RANGE_MAX: Duration = Duration::from_secs(3600);

/// How long a response may make no progress.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum size of one log entry. Real ones take a few kilobytes.
const LINE_BYTES_MAX: usize = 2 << 20;

/// Delay before a retry.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Part of Cloudflare's error message for logs that have expired.
const TOO_EARLY: &str = "too early";

/// Maximum number of entries per batch.
const BATCH_LINES: usize = 10_000;

/// The field sets by name. Each set includes the previous ones.
const FIELDS: [(&str, &str); 4] = [
    (
        "default",
        "ClientIP ClientRequestHost ClientRequestMethod ClientRequestURI EdgeEndTimestamp EdgeResponseBytes \
         EdgeRequestHost EdgeResponseStatus EdgeStartTimestamp RayID",
    ),
    (
        "minimal",
        "ZoneID ClientSSLProtocol ClientRequestProtocol ClientRequestPath ClientRequestUserAgent ClientRequestReferer \
         EdgeColoCode ClientCountry CacheCacheStatus CacheResponseStatus EdgeResponseContentType SecurityLevel WAFAction \
         WAFProfile WAFRuleID WAFRuleMessage EdgeRateLimitID EdgeRateLimitAction",
    ),
    (
        "extended",
        "ClientSSLCipher ClientASN ClientIPClass CacheResponseBytes EdgePathingOp EdgePathingSrc EdgePathingStatus \
         ParentRayID WorkerCPUTime WorkerStatus WorkerSubrequest WorkerSubrequestCount OriginIP OriginResponseStatus \
         OriginSSLProtocol OriginResponseHTTPExpires OriginResponseHTTPLastModified",
    ),
    (
        "all",
        "BotScore BotScoreSrc BotTags ClientRequestBytes ClientSrcPort ClientXRequestedWith CacheTieredFill \
         EdgeResponseCompressionRatio EdgeServerIP FirewallMatchesSources FirewallMatchesActions FirewallMatchesRuleIDs \
         OriginResponseBytes OriginResponseTime ClientDeviceType WAFFlags WAFMatchedVar EdgeColoID RequestHeaders \
         ResponseHeaders ClientRequestSource",
    ),
];

/// Arguments of `loki.source.cloudflare`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// API token with permission to read the zone's logs.
    #[attr]
    api_token: Secret,
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// ID of the Cloudflare zone.
    #[attr]
    zone_id: String,
    /// Fields to fetch in addition to those of `fields_type`.
    #[attr(default)]
    additional_fields: Vec<String>,
    /// Base URL of the Cloudflare API. Defaults to the environment variable
    /// `ALLOY_CLOUDFLARE_API_URL`, or else to `https://api.cloudflare.com/client/v4`.
    #[attr]
    api_url: Option<String>,
    /// Set of fields to fetch: `default`, `minimal`, `extended` or `all`, each of which includes
    /// the previous one, or `custom` for `additional_fields` only.
    #[attr(default = "default")]
    fields_type: String,
    /// Labels to add to every entry. If empty, `job` is set to the component ID.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Time range to fetch per pull, up to one hour.
    #[attr(default = "1m")]
    pull_range: Duration,
    /// Number of parallel requests that each pull is split into.
    #[attr(default = 3)]
    workers: u32,
}

fn is_base_url(url: &str) -> bool {
    url.parse::<Uri>().is_ok_and(|url| {
        matches!(url.scheme_str(), Some("http" | "https")) && url.query().is_none()
    })
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.pull_range < Duration::from_secs(1) || self.pull_range > RANGE_MAX {
            return Err(ArgumentError::new(
                "pull_range",
                "must be between 1s and 1h",
            ));
        }
        if let Some(url) = self.api_url.as_deref().filter(|url| !is_base_url(url)) {
            let why = format!("must be an http or https URL without a query, but is {url:?}");
            return Err(ArgumentError::new("api_url", why));
        }
        if self.workers == 0 {
            return Err(ArgumentError::new("workers", "must be greater than 0"));
        }
        let fields = self.fields();
        let fields = fields.map_err(|why| ArgumentError::new("fields_type", why))?;
        if fields.is_empty() {
            Err(ArgumentError::new(
                "additional_fields",
                "must not be empty when fields_type is \"custom\"",
            ))
        } else {
            Ok(())
        }
    }

    fn base_url(&self) -> String {
        let configured = self.api_url.clone();
        let url = configured.or_else(|| env::var("ALLOY_CLOUDFLARE_API_URL").ok());
        url.unwrap_or_else(|| API.to_owned())
    }

    /// Returns the comma-separated names of the fields to fetch.
    fn fields(&self) -> Result<String, String> {
        let known = FIELDS
            .iter()
            .position(|(name, _)| *name == self.fields_type);
        let sets = match (known, self.fields_type.as_str()) {
            (Some(last), _) => &FIELDS[..=last],
            (None, "custom") => &[],
            (None, other) => {
                let known = "\"default\", \"minimal\", \"extended\", \"all\" or \"custom\"";
                return Err(format!("is {other:?}, expected {known}"));
            }
        };
        let fields = sets
            .iter()
            .flat_map(|(_, fields)| fields.split_whitespace());
        let more = self.additional_fields.iter().map(String::as_str);
        let mut fields: Vec<&str> = fields.chain(more).collect();
        fields.sort();
        fields.dedup();
        Ok(fields.join(","))
    }
}

/// The `loki.source.cloudflare` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    client: HttpClient,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let client = HttpClient::new(&HttpClientArguments {
            proxy_from_environment: true,
            ..HttpClientArguments::default()
        })?;
        Ok(Self {
            arguments,
            client,
            ctx,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let Arguments {
            labels, zone_id, ..
        } = &self.arguments;
        let positions =
            PositionStore::open(self.ctx.services(), self.ctx.id(), ["nanoseconds"]).await?;
        let key = xxh3_64(zone_id.as_bytes()).max(1);
        let position = positions.for_key(key)?;
        positions.set_targets(Some([key].into()));

        let mut labeler = EntryLabeler::with_job(&self.ctx, labels, RelabelRules::default());
        labeler.begin();
        let zone = ZonePoller {
            api: self.arguments.base_url(),
            fields: self.arguments.fields()?,
            labels: labeler.finish().unwrap_or_default(),
            output: SourceOutput::new(&self.ctx, &self.arguments.forward_to),
            entries: counter(
                &self.ctx,
                "loki_source_cloudflare_target_entries",
                "Log entries fetched from Cloudflare",
            ),
            last_end: gauge(
                &self.ctx,
                "loki_source_cloudflare_target_last_requested_end_timestamp",
                "End of the last fetched time range, as Unix time in seconds",
            ),
            component: &self,
        };

        let range = self.arguments.pull_range;
        // Without a saved position, start with the latest available range.
        let latest = || unix_time().saturating_sub(DELAY);
        let imported = positions_file::cursors_of_alloy(&self.ctx).await?;
        let imported = imported
            .get(zone_id)
            .and_then(|imported| imported.parse().ok());
        let saved = position.get().map(|[at]| at).or(imported);
        let saved = saved.map(Duration::from_nanos);
        let mut from = saved.unwrap_or_else(|| latest().saturating_sub(range));

        while !stop.is_cancelled() {
            let until = from + range;
            let wait = if until > latest() {
                until.saturating_sub(latest()).max(Duration::from_secs(1))
            } else {
                match zone.fetch(from, until).await {
                    Ok(lines) => {
                        let nanoseconds = u64::try_from(until.as_nanos()).unwrap_or(u64::MAX);
                        zone.forward(lines, position.to([nanoseconds])).await;
                        zone.last_end.set(until.as_secs().cast_signed());
                        self.ctx.report(Health::healthy("fetching logs"));
                        from = until;
                        Duration::ZERO
                    }
                    Err(why) => {
                        tracing::warn!("failed to fetch logs from Cloudflare; will retry: {why}");
                        self.ctx.report(Health::unhealthy(why));
                        RETRY_DELAY
                    }
                }
            };
            let _ = timeout(wait, stop.cancelled()).await;
        }
        Ok(())
    }
}

fn unix_time() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// Fetches the logs of one zone.
struct ZonePoller<'z> {
    component: &'z Component,
    api: String,
    fields: String,
    labels: Arc<Labels>,
    output: SourceOutput,
    entries: Counter,
    last_end: Gauge,
}

impl ZonePoller<'_> {
    /// Fetches a time range, sorted by timestamp.
    async fn fetch(
        &self,
        from: Duration,
        until: Duration,
    ) -> Result<Vec<LokiEntry>, ComponentError> {
        let parts = split_range(from, until, self.component.arguments.workers);
        let parts = parts
            .into_iter()
            .map(|(from, until)| self.fetch_range(from, until));
        let mut lines: Vec<_> = try_join_all(parts).await?.into_iter().flatten().collect();
        lines.sort_by_key(|entry| entry.timestamp_nanoseconds);
        Ok(lines)
    }

    async fn fetch_range(
        &self,
        from: Duration,
        until: Duration,
    ) -> Result<Vec<LokiEntry>, ComponentError> {
        let Component {
            arguments, client, ..
        } = self.component;
        let time = |time| humantime::format_rfc3339_seconds(UNIX_EPOCH + time);
        let address = format!(
            "{}/zones/{}/logs/received?start={}&end={}&fields={}&timestamps=unixnano",
            self.api.trim_end_matches('/'),
            arguments.zone_id,
            time(from),
            time(until),
            self.fields
        );
        let url: Uri = address
            .parse()
            .map_err(|_| format!("{address} is not a valid URL"))?;

        let token = format!("Bearer {}", arguments.api_token.expose());
        let mut token = HeaderValue::from_str(&token)
            .map_err(|_| "api_token is not a valid HTTP header value".to_owned())?;
        token.set_sensitive(true);
        let headers = HeaderMap::from_iter([(AUTHORIZATION, token)]);

        let response = timeout(TIMEOUT, client.get(&url, &headers)).await;
        let (head, mut stream) = response
            .context("Cloudflare did not respond")??
            .into_parts();
        match head.status {
            StatusCode::OK => self.read_lines(stream).await,
            status => {
                let mut body = Vec::new();
                while body.len() < 500 && read_more(&mut stream, &mut body).await? {}
                let message = String::from_utf8_lossy(&body);
                if message.contains(TOO_EARLY) {
                    tracing::warn!(
                        "logs from {} to {} are lost: they are past Cloudflare's retention \
                         period",
                        time(from),
                        time(until)
                    );
                    return Ok(Vec::new());
                }
                let message = transport::secrets::hide_and_truncate(&message, 500);
                Err(format!("Cloudflare returned {status}: {message}").into())
            }
        }
    }

    /// Reads a response. Entries that exceed the worker's part of the memory budget are forwarded
    /// before the position moves, so a retry duplicates them.
    async fn read_lines(&self, mut body: PooledBody) -> Result<Vec<LokiEntry>, ComponentError> {
        let budget = self.component.ctx.services().memory().plan().fetched_lines;
        let bytes_max = budget / u64::from(self.component.arguments.workers.max(1));
        let mut buffer = Vec::new();
        let mut entries = Vec::new();
        let mut bytes = 0;
        while read_more(&mut body, &mut buffer).await? {
            let end = buffer.iter().rposition(|byte| *byte == b'\n').unwrap_or(0);
            for entry in parse_lines(&buffer[..end]) {
                bytes += entry.memory_size() as u64;
                entries.push(entry);
            }
            buffer.drain(..end);
            if buffer.len() > LINE_BYTES_MAX {
                return Err(format!("a log entry is larger than {LINE_BYTES_MAX} bytes").into());
            }
            if bytes > bytes_max {
                entries.sort_by_key(|entry| entry.timestamp_nanoseconds);
                self.forward(std::mem::take(&mut entries), Vec::new()).await;
                bytes = 0;
            }
        }
        entries.extend(parse_lines(&buffer));
        Ok(entries)
    }

    /// Forwards entries in batches, committing the position with the last batch.
    async fn forward(&self, lines: Vec<LokiEntry>, mut notes: Vec<(wal::PersistentCounter, u64)>) {
        let mut rest = lines.into_iter().peekable();
        loop {
            let batch = rest.by_ref().take(BATCH_LINES);
            let batch = batch.map(|entry| (self.labels.clone(), entry));
            let loki = LokiPayload::gather(batch);
            let count = loki.entries();
            let is_last = rest.peek().is_none();
            let notes = if is_last {
                std::mem::take(&mut notes)
            } else {
                Vec::new()
            };

            if count == 0 {
                for (counter, change) in notes {
                    counter.add(change);
                }
            } else {
                let attached = AttachedState {
                    notes,
                    ..AttachedState::default()
                };
                let forwarded = self.output.forward(loki, attached).await;
                forwarded.unwrap_or_else(PipelineRefused::skip);
                self.entries.inc_by(count);
            }

            if is_last {
                return;
            }
            sleep(Duration::ZERO).await;
        }
    }
}

/// Appends the next part of a response to `buffer`. Returns false at its end.
async fn read_more(body: &mut PooledBody, buffer: &mut Vec<u8>) -> Result<bool, ComponentError> {
    let action = "failed to read Cloudflare's response";
    let Some(frame) = timeout(TIMEOUT, body.frame()).await.context(action)? else {
        return Ok(false);
    };
    buffer.extend_from_slice(&frame.context(action)?.into_data().unwrap_or_default());
    Ok(true)
}

/// Splits a time range into parts of whole seconds.
fn split_range(from: Duration, until: Duration, count: u32) -> Vec<(Duration, Duration)> {
    let from = from.as_secs();
    let until = until.as_secs();
    let count = u64::from(count).min(until.saturating_sub(from)).max(1);
    let at = |part: u64| Duration::from_secs(from + (until - from) * part / count);
    (0..count).map(|part| (at(part), at(part + 1))).collect()
}

#[derive(Deserialize)]
struct LogTimestamp {
    #[serde(rename = "EdgeStartTimestamp")]
    start: i64,
}

fn parse_lines(body: &[u8]) -> Vec<LokiEntry> {
    let lines = body.split(|byte| *byte == b'\n');
    let lines = lines.filter(|line| !line.is_empty()).map(|line| {
        let time = serde_json::from_slice::<LogTimestamp>(line);
        LokiEntry {
            timestamp_nanoseconds: time
                .map_or_else(|_| support::time::log_time(), |time| time.start),
            line: text(line),
            metadata: Vec::new(),
        }
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    fn decode_arguments(more: &str) -> Result<Arguments, String> {
        decode(&format!(
            "api_token = \"t\"\nzone_id = \"z\"\nforward_to = []\n{more}"
        ))
    }

    #[test]
    fn field_sets_are_cumulative() {
        let count = |more: &str| {
            let fields = decode_arguments(more).unwrap().fields().unwrap();
            fields.split(',').count()
        };
        let counts = ["default", "minimal", "extended", "all"];
        let counts = counts.map(|name| count(&format!("fields_type = \"{name}\"")));
        assert_eq!(counts, [10, 28, 45, 66]);
        let own = "fields_type = \"custom\"\nadditional_fields = [\"RayID\", \"RayID\"]";
        assert_eq!(count(own), 1);
        for bad in [
            "fields_type = \"some\"",
            "fields_type = \"custom\"",
            "pull_range = \"2h\"",
            "workers = 0",
        ] {
            assert!(decode_arguments(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn api_url_must_be_a_base_url() {
        let with_url = |url: &str| decode_arguments(&format!("api_url = {url:?}"));
        let url = "http://proxy:8080/client/v4";
        assert_eq!(with_url(url).unwrap().base_url(), url);
        for invalid in ["", "proxy:8080", "ftp://proxy", "https://proxy/?a=b"] {
            let error = with_url(invalid).unwrap_err();
            assert!(error.contains("api_url must be an http"), "{error}");
        }
    }

    #[test]
    fn time_range_is_split_without_gaps() {
        let seconds = Duration::from_secs;
        let cut = split_range(seconds(100), seconds(160), 3);
        let expected = [(100, 120), (120, 140), (140, 160)];
        assert_eq!(
            cut,
            expected.map(|(from, until)| (seconds(from), seconds(until)))
        );
        assert_eq!(split_range(seconds(1), seconds(3), 9).len(), 2);
    }

    #[test]
    fn entries_use_edge_start_timestamp() {
        let read = parse_lines(b"{\"EdgeStartTimestamp\":7,\"RayID\":\"a\"}\n{\"RayID\":\"b\"}\n");
        assert_eq!((read.len(), read[0].timestamp_nanoseconds), (2, 7));
        assert!(read[1].timestamp_nanoseconds > 7);
    }
}
