//! Classifies the result that a bulk response has for each document.

use engine::delivery::{DeliveryVerdict, RetryCause};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::outcomes::busy;

pub(super) const RESPONSE_FILTER: &str =
    "items.*.status,items.*.error.type,items.*.error.reason,items.*.error.caused_by.reason";

/// The starts of `illegal_argument_exception` messages that apply to every document of an index.
const CONFIGURATION_ERRORS: [&str; 4] = [
    "no write index is defined",
    "only write ops with an op_type of create",
    "pipeline with id",
    "Validation Failed",
];

/// How time series indexes and Amazon OpenSearch Serverless reject a document ID.
const ID_ERRORS: [&str; 2] = ["_id must be unset", "Document ID is not supported"];

#[derive(Deserialize)]
pub(super) struct BulkResponse {
    pub(super) items: Vec<BulkItem>,
}

#[derive(Deserialize)]
pub(super) struct BulkItem {
    #[serde(rename = "create", alias = "index")]
    pub(super) result: DocumentResult,
}

#[derive(Deserialize)]
pub(super) struct DocumentResult {
    status: u16,
    #[serde(default)]
    error: Json,
}

pub(super) enum DocumentOutcome {
    Created,
    /// The index already has a document with this ID.
    Conflict,
    IdUnsupported(String),
    Rejected(String),
    /// The index accepts no documents for now, but other indexes may.
    IndexUnavailable(String),
    Failed(DeliveryVerdict),
}

impl DocumentResult {
    pub(super) fn classify(&self) -> DocumentOutcome {
        if matches!(self.status, 200..=299) {
            return DocumentOutcome::Created;
        }

        let kind = self.error["type"].as_str().unwrap_or_default();
        let reason = self.error["reason"].as_str().unwrap_or_default();
        let cause = self.error["caused_by"]["reason"]
            .as_str()
            .unwrap_or_default();
        let message = format!("document status {}: {kind}: {reason}", self.status);
        // The rest of a reason can quote the document.
        let starts_with_any = |starts: &[&str]| {
            starts
                .iter()
                .any(|start| reason.starts_with(start) || cause.starts_with(start))
        };

        match (self.status, kind) {
            (409, "version_conflict_engine_exception" | "") => DocumentOutcome::Conflict,
            (400, _) if starts_with_any(&ID_ERRORS) => DocumentOutcome::IdUnsupported(message),
            (_, "cluster_block_exception")
                if reason.starts_with("blocked by") && !reason.contains("/index ") =>
            {
                DocumentOutcome::Failed(DeliveryVerdict::unready(message))
            }
            (403 | 404, _)
            | (
                _,
                "cluster_block_exception"
                | "index_closed_exception"
                | "unavailable_shards_exception",
            ) => DocumentOutcome::IndexUnavailable(message),
            _ if starts_with_any(&CONFIGURATION_ERRORS) => {
                DocumentOutcome::IndexUnavailable(message)
            }
            // The shard limit, which affects only new indexes.
            (_, "validation_exception") => DocumentOutcome::IndexUnavailable(message),
            (400 | 413, _) => DocumentOutcome::Rejected(message),
            (401, _) => DocumentOutcome::Failed(DeliveryVerdict::denied(message)),
            (408 | 429 | 503, _) => DocumentOutcome::Failed(busy(message)),
            (500.., _) => DocumentOutcome::Failed(DeliveryVerdict::unanswered(message)),
            _ => DocumentOutcome::Failed(DeliveryVerdict::retry(RetryCause::Failed, None, message)),
        }
    }
}
