//! The query plan format common to all databases: a tree, sent as Base64-encoded JSON.

use jiff::Timestamp;
use serde::Serialize;

use super::{LogLine, table::encode_json_base64, text::LogfmtBuilder};

/// A plan node and its inputs.
#[derive(Clone, Debug, Default, Serialize, PartialEq)]
pub(super) struct PlanNode {
    pub(super) operation: String,
    pub(super) details: PlanDetails,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) children: Vec<Self>,
}

/// The attributes of a plan node.
#[derive(Clone, Debug, Default, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub(super) struct PlanDetails {
    pub(super) estimated_rows: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) estimated_cost: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) alias: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) access_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key_used: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) join_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) join_algorithm: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) condition: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) group_by_keys: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) sort_keys: Vec<String>,
}

/// A statement's plan, or the reason it was skipped.
pub(super) type Outcome = Result<PlanNode, &'static str>;

/// Identifies the statement that a plan belongs to.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlanSubject<'a> {
    pub(super) engine: &'static str,
    pub(super) version: &'a str,
    /// The database, or schema, in which the statement runs.
    pub(super) database: &'a str,
    /// The statement's digest or query ID.
    pub(super) statement: &'a str,
}

#[derive(Serialize)]
struct PlanOutput<'a> {
    metadata: PlanMetadata<'a>,
    plan: &'a PlanNode,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PlanMetadata<'a> {
    database_engine: &'a str,
    database_version: &'a str,
    query_identifier: &'a str,
    generated_at: String,
    processing_result: &'static str,
    processing_result_reason: &'a str,
}

impl PlanSubject<'_> {
    /// Builds the log line for a plan.
    pub(super) fn line(self, outcome: &Outcome) -> LogLine {
        let nothing = PlanNode::default();
        let (plan, result, reason) = match outcome {
            Ok(step) => (step, "success", ""),
            Err(error) => (&nothing, "skipped", *error),
        };
        let output = PlanOutput {
            metadata: PlanMetadata {
                database_engine: self.engine,
                database_version: self.version,
                query_identifier: self.statement,
                generated_at: format!("{:.0}", Timestamp::now()),
                processing_result: result,
                processing_result_reason: reason,
            },
            plan,
        };
        let text = LogfmtBuilder::new()
            .pair("schema", self.database)
            .pair("digest", self.statement)
            .pair("explain_plan_output", encode_json_base64(&output));
        LogLine {
            op: "explain_plan_output",
            time: None,
            text: text.finish(),
        }
    }
}
