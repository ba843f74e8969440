//! Sends logs, metrics and traces to the Splunk HTTP Event Collector (HEC).
//!
//! If Splunk rejects an event, its item becomes a dead letter and delivery continues with the next
//! event. Exponential histograms also become dead letters. Log records with an empty body are dropped
//! as `no_value`. Tokens that require indexer acknowledgement are not supported.
//!
//! This component is tested against Corten's HEC receiver and a mock, but not against Splunk.
//!
//! ```alloy
//! otelcol.exporter.splunkhec "default" {
//!     client {
//!         endpoint = "https://splunk:8088"
//!     }
//!
//!     splunk {
//!         token = sys.env("TOKEN")
//!         index = "main"
//!     }
//! }
//! ```

mod arguments;
mod event;

use std::time::Duration;

use engine::{
    delivery::DeliveryVerdict,
    graph::{ComponentContext, ComponentError},
};
use http::StatusCode;
use otelcol::exporter::blocks::Compression;
use protos::Signal;
use serde::Deserialize;

pub(crate) use self::arguments::Arguments;
use crate::{
    http_client::{PostClient, check_request_status, context_keys, header_value, parse_url},
    item::{ItemContext, OtlpItem},
    outcomes::AttemptOutcomes,
    queued::{DeliveryBlocks, ExporterArguments},
    records::{EncodeError, RecordBackend, RecordChunk, RecordStore, RecordWriter},
};

/// HEC's codes for an invalid format, a missing event, a blank event and invalid fields. Splunk has
/// indexed the events before the one that it names, and none after it.
const EVENT_ERRORS: [u32; 4] = [6, 12, 13, 15];

impl ExporterArguments for Arguments {
    type Backend = RecordBackend<SplunkStore>;

    const COLLECTOR_TYPE: &'static str = "splunk_hec";

    fn delivery(&self) -> &DeliveryBlocks {
        &self.delivery
    }

    fn context_keys(&self) -> Vec<String> {
        context_keys(&self.client.http)
    }

    fn backend(&self, ctx: &ComponentContext) -> Result<Self::Backend, ComponentError> {
        let (mut block, splunk) = (self.client.http.clone(), &self.splunk);
        block.tls.insecure_skip_verify |= self.client.insecure_skip_verify;
        if splunk.disable_compression {
            block.compression = Compression::None;
        }
        let path = if splunk.export_raw {
            "/services/collector/raw"
        } else {
            "/services/collector"
        };
        let url = parse_url("client.endpoint", &block.endpoint, path)?;
        let mut client = PostClient::new(&block, &[url], "application/json")?;
        client.authorize("splunk.token", "Splunk", Some(&splunk.token))?;
        for (header, value) in [
            ("__splunk_app_name", &splunk.splunk_app_name),
            ("__splunk_app_version", &splunk.splunk_app_version),
        ] {
            client
                .headers
                .insert(header, header_value(header.trim_start_matches('_'), value)?);
        }
        Ok(RecordBackend::new(
            SplunkStore {
                client,
                arguments: self.clone(),
            },
            ctx,
        ))
    }
}

pub(crate) struct SplunkStore {
    client: PostClient,
    arguments: Arguments,
}

#[derive(Deserialize)]
struct InvalidEventResponse {
    text: String,
    code: u32,
    #[serde(rename = "invalid-event-number")]
    event: usize,
}

/// Converts a size limit for which zero means unlimited.
fn size_limit(bytes: u64) -> usize {
    usize::try_from(bytes)
        .ok()
        .filter(|bytes| *bytes > 0)
        .unwrap_or(usize::MAX)
}

impl RecordStore for SplunkStore {
    fn encode(
        &self,
        context: &ItemContext<'_>,
        item: OtlpItem<'_>,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        event::encode(&self.arguments, context, item, &mut |event| {
            if event.len() > size_limit(self.arguments.splunk.max_event_size) {
                return Err(EncodeError::TooLarge("max_event_size"));
            }
            out.push(event + "\n")
        })
    }

    fn chunk_limits(&self, signal: Signal) -> (usize, usize) {
        let splunk = &self.arguments.splunk;
        let bytes = match signal {
            Signal::Logs => splunk.max_content_length_logs,
            Signal::Metrics => splunk.max_content_length_metrics,
            Signal::Traces => splunk.max_content_length_traces,
        };
        (size_limit(bytes), usize::MAX)
    }

    async fn write(
        &self,
        chunk: RecordChunk<'_>,
        outcomes: &mut AttemptOutcomes,
    ) -> Result<usize, DeliveryVerdict> {
        let response = self.client.post(chunk.request, chunk.body).await?;
        if response.status == StatusCode::BAD_REQUEST
            && let Ok(InvalidEventResponse { text, code, event }) =
                serde_json::from_slice(&response.body)
        {
            let message = format!("HEC error {code}: {text}");
            // For other errors, such as an incorrect index, the number does not reliably start at 0.
            let Some(record) = chunk
                .records
                .get(event)
                .filter(|_| EVENT_ERRORS.contains(&code))
            else {
                return Err(DeliveryVerdict::refused("invalid", message));
            };
            outcomes.reject(record.item, "invalid", Some(&message));
            return Ok(event + 1);
        }
        check_request_status(&response)?;
        Ok(chunk.records.len())
    }

    fn ready(&self) -> Result<(), ComponentError> {
        self.client.ready()
    }

    fn timeout(&self) -> Duration {
        self.client.timeout
    }
}
