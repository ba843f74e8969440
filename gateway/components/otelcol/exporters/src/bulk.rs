//! The bulk API of Elasticsearch and OpenSearch.

mod response;

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use engine::{
    delivery::{BackendAddress, DeliveryVerdict, RetryCause},
    graph::{ComponentContext, ComponentError},
};
use otelcol_shared::request::parse_url;
use protos::{Signal, otlp::logs::v1::LogRecord};
use serde_json::{Value as Json, json};
use support::ArgumentError;
use uuid::Uuid;

use self::response::{BulkResponse, DocumentOutcome, RESPONSE_FILTER};
use crate::{
    exporter::otlphttp::HttpClientBlock,
    http_client::{PostClient, check_request_status},
    item::{ItemContext, OtlpItem},
    outcomes::{AttemptOutcomes, busy, deferred},
    records::{EncodeError, RecordChunk, RecordStore, RecordWriter},
    value::{JsonMap, to_json},
    write_id::WriteIds,
};

/// The Collector's request size, which is below the 10 MiB limit of small managed clusters.
const REQUEST_BYTES_MAX: usize = 5_000_000;

/// The response must fit the client's 4 MiB limit even if every document has an error.
const DOCUMENTS_MAX: usize = 2000;

/// A longer document ID fails the whole request.
const ID_BYTES_MAX: usize = 512;

/// The cluster and its ingest pipeline.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct ClusterArguments {
    /// The URLs of more nodes. Requests go to these and `client.endpoint` in turn, and skip
    /// unreachable nodes.
    #[attr(default)]
    additional_endpoints: Vec<String>,
    /// Whether log and span documents get IDs that stay the same in a retry, which prevents duplicates
    /// but costs the cluster a lookup. It turns itself off if an index rejects IDs. Specific to Corten.
    #[attr(default = true)]
    generate_document_ids: bool,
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

    /// Whether all items of a signal go to the same index.
    fn has_fixed_index(&self, signal: Signal) -> bool;

    /// The configured names from which the index of an item is derived.
    fn index_settings(&self) -> Vec<String>;

    /// The other arguments that select the index or the form of a document.
    fn storage_settings(&self) -> Vec<(&'static str, String)>;
}

/// Writes a bulk operation. If the ID is empty, one is generated later.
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
    let target = match id {
        "" => json!({ "_index": index }),
        _ => json!({ "_id": id, "_index": index }),
    };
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

/// Adds an ID to each operation for which [`write_document`] got none.
fn add_document_ids(chunk: &RecordChunk<'_>, write_id: Uuid) -> Bytes {
    let prefix = write_id.simple().to_string();
    let mut body = Vec::with_capacity(chunk.body.len());
    for (index, record) in chunk.split_records().enumerate() {
        let colon = record.bytes.iter().position(|byte| *byte == b':');
        let (action, rest) = record
            .bytes
            .split_at(colon.unwrap_or_default() + ":{".len());
        body.extend_from_slice(action);
        if !rest.starts_with(b"\"_id\"") {
            body.extend_from_slice(format!("\"_id\":\"{prefix}{index:04x}\",").as_bytes());
        }
        body.extend_from_slice(rest);
    }
    body.into()
}

pub(crate) struct BulkStore<M> {
    client: PostClient,
    mapping: M,
    write_ids: WriteIds,
    generates_ids: AtomicBool,
}

impl<M> BulkStore<M> {
    pub(crate) fn new(
        cluster: &ClusterArguments,
        client: PostClient,
        mapping: M,
        ctx: &ComponentContext,
    ) -> Self {
        Self {
            client,
            mapping,
            write_ids: WriteIds::new(ctx),
            generates_ids: AtomicBool::new(cluster.generate_document_ids),
        }
    }
}

#[async_trait]
impl<M: DocumentMapping> RecordStore for BulkStore<M> {
    fn address(&self) -> BackendAddress {
        let address = self.client.address(self.mapping.index_settings());
        address.with_storage(self.mapping.storage_settings())
    }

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
        let signal = chunk.request.otlp()?;
        // A time series index derives the ID from the dimensions and the timestamp.
        let is_metrics = signal == Signal::Metrics;
        let generates_ids = !is_metrics && self.generates_ids.load(Ordering::Relaxed);
        let claim = generates_ids.then(|| self.write_ids.claim(chunk.request, &chunk.body));
        let body = match &claim {
            Some(claim) => add_document_ids(&chunk, claim.id),
            None => chunk.body,
        };

        let response = self.client.post(chunk.request, body).await?;
        check_request_status(&response)?;
        let parsed = serde_json::from_slice::<BulkResponse>(&response.body).ok();
        let Some(parsed) = parsed.filter(|parsed| parsed.items.len() == chunk.records.len()) else {
            let message = "the response has no status for each document; check that the endpoint is Elasticsearch or OpenSearch".to_owned();
            return Err(DeliveryVerdict::retry(RetryCause::Failed, None, message));
        };

        let mut has_stored = false;
        for (document, record) in parsed.items.iter().zip(chunk.records) {
            match document.result.classify() {
                DocumentOutcome::Conflict if is_metrics && !chunk.request.again => {
                    let message = "document status 409: the time series already has a point in this millisecond";
                    outcomes.reject(record.item, "invalid", Some(message));
                }
                DocumentOutcome::Created | DocumentOutcome::Conflict => has_stored = true,
                DocumentOutcome::IdUnsupported(message) if generates_ids => {
                    if self.generates_ids.swap(false, Ordering::Relaxed) {
                        tracing::warn!(
                            "sending documents without IDs, so retries can duplicate them: {message}"
                        );
                    }
                    outcomes.fail([record.item], busy(message));
                }
                DocumentOutcome::IdUnsupported(message) | DocumentOutcome::Rejected(message) => {
                    outcomes.reject(record.item, "invalid", Some(&message));
                }
                // No other data could pass, so this is an outage of the destination.
                DocumentOutcome::IndexUnavailable(message)
                    if self.mapping.has_fixed_index(signal) =>
                {
                    outcomes.fail([record.item], DeliveryVerdict::unready(message))
                }
                DocumentOutcome::IndexUnavailable(message) => {
                    outcomes.fail([record.item], deferred(message))
                }
                DocumentOutcome::Failed(verdict) => outcomes.fail([record.item], verdict),
            }
        }
        if has_stored && let Some(claim) = claim {
            claim.confirm();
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
