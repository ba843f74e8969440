//! The bulk API of Elasticsearch and OpenSearch.

use std::time::Duration;

use common::ArgumentError;
use engine::{delivery::DeliveryVerdict, graph::ComponentError};
use otelcol::exporter::otlphttp::HttpClientBlock;
use protos::{Signal, otlp::logs::v1::LogRecord};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::{
    http_client::{PostClient, check_request_status, parse_url},
    item::{ItemContext, OtlpItem},
    outcomes::{AttemptOutcomes, busy},
    records::{EncodeError, RecordChunk, RecordStore, RecordWriter},
    value::{JsonMap, to_json, without_empty},
};

/// The Collector's request size, which is below the 10 MiB limit of small managed clusters.
const REQUEST_BYTES_MAX: usize = 5_000_000;

/// The response must fit the client's 4 MiB limit even if every document has an error.
const DOCUMENTS_MAX: usize = 2000;

/// A longer document ID fails the whole request.
const ID_BYTES_MAX: usize = 512;

/// The starts of `illegal_argument_exception` messages that apply to every document.
const CONFIGURATION_ERRORS: [&str; 3] = [
    "no write index is defined",
    "only write ops with an op_type of create",
    "pipeline with id",
];

const RESPONSE_FILTER: &str = "items.*.status,items.*.error.type,items.*.error.reason";

/// The cluster and its ingest pipeline.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct ClusterArguments {
    /// The URLs of more nodes. Requests go to these and `client.endpoint` in turn, and skip
    /// unreachable nodes.
    #[attr(default)]
    additional_endpoints: Vec<String>,
    /// The ingest pipeline that processes the documents.
    #[attr(default)]
    pipeline: String,
    /// The connection to the cluster. `/_bulk` is appended to its `endpoint`.
    #[block]
    pub(crate) client: HttpClientBlock,
}

impl ClusterArguments {
    pub(crate) fn bulk_client(&self) -> Result<PostClient, ComponentError> {
        let mut urls = vec![parse_url("client.endpoint", &self.client.endpoint, "/")?];
        for endpoint in &self.additional_endpoints {
            urls.push(parse_url("additional_endpoints", endpoint, "/")?);
        }
        for url in &mut urls {
            let path = format!("{}/_bulk", url.path().trim_end_matches('/'));
            url.set_path(&path);
            url.query_pairs_mut()
                .append_pair("filter_path", RESPONSE_FILTER);
            if !self.pipeline.is_empty() {
                url.query_pairs_mut()
                    .append_pair("pipeline", &self.pipeline);
            }
        }
        PostClient::new(&self.client, &urls, "application/x-ndjson")
    }
}

/// Translates items to documents, which it writes with [`write_document`].
pub(crate) trait DocumentMapping: Send + Sync + 'static {
    fn encode(
        &self,
        context: &ItemContext<'_>,
        item: OtlpItem<'_>,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError>;

    /// Whether the timestamp of an item selects its index.
    fn has_dated_indexes(&self) -> bool;
}

/// Writes a bulk operation. The cluster generates the ID if it is empty.
pub(crate) fn write_document(
    out: &mut RecordWriter<'_>,
    action: &str,
    index: &str,
    id: &str,
    document: &Json,
) -> Result<(), EncodeError> {
    if id.len() > ID_BYTES_MAX {
        return Err(EncodeError::Invalid(
            "the document ID is longer than 512 bytes",
        ));
    }
    let target = without_empty(json!({ "_index": index, "_id": id }));
    out.push(format!("{{\"{action}\":{target}}}\n{document}\n"))
}

/// The document of the `bodymap` mode.
pub(crate) fn body_document(record: &LogRecord) -> Result<Json, EncodeError> {
    let body = Some(to_json(record.body.as_ref())).filter(Json::is_object);
    body.ok_or(EncodeError::Invalid(
        "mapping mode \"bodymap\" requires a log body that is a map",
    ))
}

/// Looks for a non-empty string attribute in an item, its scope and its resource.
pub(crate) fn routing_attribute<'a>(
    context: &'a ItemContext<'_>,
    attributes: &'a JsonMap,
    key: &str,
) -> Option<&'a str> {
    let levels = [attributes, &context.scope_attributes, &context.resource];
    levels
        .into_iter()
        .find_map(|level| level.get(key)?.as_str().filter(|text| !text.is_empty()))
}

/// Makes a string valid as part of an index name.
pub(crate) fn index_part(text: &str) -> String {
    text.to_lowercase()
        .replace(|character| "\\/*?\"<>| ,#:".contains(character), "_")
}

/// Checks a configured index name, because an invalid one would make all data dead letters.
pub(crate) fn check_index(argument: &'static str, name: &str) -> Result<(), ArgumentError> {
    let is_date_math = name.starts_with('<') && name.ends_with('>');
    if is_date_math || index_part(name) == name {
        return Ok(());
    }
    let message = format!(
        "is not valid in an index name: {name:?} must be lowercase, without spaces or any of \\/*?\"<>|,#:"
    );
    Err(ArgumentError::new(argument, message))
}

pub(crate) struct BulkStore<M> {
    pub(crate) client: PostClient,
    pub(crate) mapping: M,
}

#[derive(Deserialize)]
struct BulkResponse {
    items: Vec<BulkItem>,
}

#[derive(Deserialize)]
struct BulkItem {
    #[serde(alias = "index")]
    create: DocumentResult,
}

#[derive(Deserialize)]
struct DocumentResult {
    status: u16,
    #[serde(default)]
    error: Json,
}

impl DocumentResult {
    fn record(&self, item: u64, has_dated_indexes: bool, outcomes: &mut AttemptOutcomes) {
        // With 409, an earlier attempt has created the document with this ID.
        if matches!(self.status, 200..=299 | 409) {
            return;
        }
        let [kind, reason] =
            ["type", "reason"].map(|key| self.error[key].as_str().unwrap_or_default());
        let message = format!("document status {}: {kind}: {reason}", self.status);
        // A full disk, a closed index, the shard limit and configuration errors have statuses that
        // would otherwise blame the document.
        let is_cluster_state = matches!(
            kind,
            "cluster_block_exception" | "index_closed_exception" | "validation_exception"
        ) || CONFIGURATION_ERRORS
            .iter()
            .any(|start| reason.starts_with(*start));
        // Lifecycle policies close old indexes permanently, and one late item must not stop the queue.
        let is_retired = kind == "index_closed_exception"
            || (self.status == 403 && reason.contains("FORBIDDEN/8/"));
        let verdict = match self.status {
            _ if is_retired && has_dated_indexes => DeliveryVerdict::Pause { message },
            _ if is_cluster_state => DeliveryVerdict::Unready { message },
            408 | 429 | 503 => busy(message),
            401 | 403 | 404 => DeliveryVerdict::Pause { message },
            500.. => DeliveryVerdict::Failed {
                after: None,
                message,
            },
            _ => return outcomes.reject(item, "invalid", Some(&message)),
        };
        outcomes.fail([item], verdict);
    }
}

impl<M: DocumentMapping> RecordStore for BulkStore<M> {
    fn encode(
        &self,
        context: &ItemContext<'_>,
        item: OtlpItem<'_>,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        self.mapping.encode(context, item, out)
    }

    fn chunk_limits(&self, _: Signal) -> (usize, usize) {
        (REQUEST_BYTES_MAX, DOCUMENTS_MAX)
    }

    async fn write(
        &self,
        chunk: RecordChunk<'_>,
        outcomes: &mut AttemptOutcomes,
    ) -> Result<usize, DeliveryVerdict> {
        let response = self.client.post(chunk.request, chunk.body).await?;
        check_request_status(&response)?;
        let parsed = serde_json::from_slice::<BulkResponse>(&response.body).ok();
        let Some(parsed) = parsed.filter(|parsed| parsed.items.len() == chunk.records.len()) else {
            let message = "the response has no status for each document; check that the endpoint is Elasticsearch or OpenSearch".to_owned();
            return Err(DeliveryVerdict::Failed {
                after: None,
                message,
            });
        };
        let has_new_points = chunk.request.otlp()? == Signal::Metrics && !chunk.request.again;
        for (result, record) in parsed.items.iter().zip(chunk.records) {
            if has_new_points && result.create.status == 409 {
                let message =
                    "document status 409: the time series already has a point in this millisecond";
                outcomes.reject(record.item, "invalid", Some(message));
                continue;
            }
            result
                .create
                .record(record.item, self.mapping.has_dated_indexes(), outcomes);
        }
        Ok(chunk.records.len())
    }

    fn ready(&self) -> Result<(), ComponentError> {
        self.client.ready()
    }

    fn timeout(&self) -> Duration {
        self.client.timeout
    }
}
