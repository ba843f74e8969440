//! How a server goes about a statement: a tree that is the same for all kinds of servers, as JSON in Base64.

use jiff::Timestamp;
use serde::Serialize;

use super::{Line, table::encoded, text::Text};

/// A step of a plan, with those that it needs.
#[derive(Clone, Debug, Default, Serialize, PartialEq)]
pub(super) struct Step {
    pub(super) operation: String,
    pub(super) details: Details,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) children: Vec<Self>,
}

/// What a server says of a step.
#[derive(Clone, Debug, Default, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub(super) struct Details {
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

/// The plan of a statement, or why it was not asked for.
pub(super) type Outcome = Result<Step, &'static str>;

/// Whose plan it is.
#[derive(Clone, Copy, Debug)]
pub(super) struct About<'a> {
    pub(super) engine: &'static str,
    pub(super) version: &'a str,
    /// The database, or schema, in which the statement runs.
    pub(super) database: &'a str,
    /// What the server calls the statement.
    pub(super) statement: &'a str,
}

#[derive(Serialize)]
struct Output<'a> {
    metadata: Metadata<'a>,
    plan: &'a Step,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    database_engine: &'a str,
    database_version: &'a str,
    query_identifier: &'a str,
    generated_at: String,
    processing_result: &'static str,
    processing_result_reason: &'a str,
}

impl About<'_> {
    /// The line that says it.
    pub(super) fn line(self, outcome: &Outcome) -> Line {
        let nothing = Step::default();
        let (plan, result, reason) = match outcome {
            Ok(step) => (step, "success", ""),
            Err(why) => (&nothing, "skipped", *why),
        };
        let output = Output {
            metadata: Metadata {
                database_engine: self.engine,
                database_version: self.version,
                query_identifier: self.statement,
                generated_at: format!("{:.0}", Timestamp::now()),
                processing_result: result,
                processing_result_reason: reason,
            },
            plan,
        };
        let text = Text::new()
            .pair("schema", self.database)
            .pair("digest", self.statement)
            .pair("explain_plan_output", encoded(&output));
        Line {
            op: "explain_plan_output",
            time: None,
            text: text.finish(),
        }
    }
}
