//! Collects explain plans of recent statements, without executing them.

use std::{collections::BTreeSet, time::Duration};

use serde_json::Value;

use super::{
    super::{
        DatabaseCollector, EventSender, KeyThrottle, SqlRowReader,
        lexer::SqlDialect,
        plan::{Outcome, PlanSubject},
        statement::{is_cut, is_reading},
    },
    ExplainPlanOptions, Server, is_mariadb,
    plan::convert_plan,
    quote_identifier, quote_string,
};
use crate::{
    mysql::MysqlConnection,
    observability::ObserveError,
    sql::{ConnectionLease, QueryError},
};

/// The `explain_plans` collector, which explains the sample text of each digest.
pub(super) struct ExplainPlanCollector<'o> {
    options: &'o ExplainPlanOptions,
    server: &'o Server,
    excluded: &'o str,
    version: &'o str,
    /// The latest `last_seen` found so far, in the server's format.
    last_seen: Option<String>,
    /// Statements waiting to be explained, and how many to take per run.
    waiting: Vec<DigestStatement>,
    batch: usize,
    /// Statements that can never be explained.
    refused: BTreeSet<String>,
    throttle: KeyThrottle,
}

struct DigestStatement {
    schema: String,
    digest: String,
    text: String,
}

impl DigestStatement {
    fn key(&self) -> String {
        format!("{} {}", self.digest, self.schema)
    }
}

impl<'o> ExplainPlanCollector<'o> {
    pub(super) fn new(
        options: &'o ExplainPlanOptions,
        server: &'o Server,
        excluded: &'o str,
        version: &'o str,
    ) -> Self {
        Self {
            options,
            server,
            excluded,
            version,
            last_seen: None,
            waiting: Vec::new(),
            batch: 0,
            refused: BTreeSet::new(),
            throttle: KeyThrottle::default(),
        }
    }

    /// Queues the statements that have run since the last query.
    async fn find(&mut self) -> Result<(), ObserveError> {
        let since = match &self.last_seen {
            Some(time) => quote_string(time),
            None => format!(
                "now() - INTERVAL {} SECOND",
                self.options.lookback.as_secs()
            ),
        };
        let query = format!(
            "SELECT schema_name, digest, query_sample_text, last_seen \
             FROM performance_schema.events_statements_summary_by_digest \
             WHERE last_seen > {since} AND query_sample_text IS NOT NULL AND digest IS NOT NULL \
                AND schema_name NOT IN {}",
            self.excluded
        );

        let rows = self.server.run_query(|_| query).await?;
        for row in &rows.rows {
            let mut fields = SqlRowReader::new(row);
            let [schema, digest, text] = std::array::from_fn(|_| fields.text());
            let seen = fields.next().map(str::to_owned);
            self.last_seen = self.last_seen.take().max(seen);
            let statement = DigestStatement {
                schema,
                digest,
                text,
            };
            if self.throttle.is_due(&statement.key()) {
                self.waiting.push(statement);
            }
        }

        self.batch = (self.waiting.len() as f64 * self.options.ratio).ceil() as usize;
        Ok(())
    }

    async fn outcome(
        &mut self,
        lease: &mut ConnectionLease<'_, MysqlConnection>,
        statement: &DigestStatement,
    ) -> Result<Option<Outcome>, ObserveError> {
        if self.refused.contains(&statement.key()) {
            return Ok(Some(Err("query denylisted")));
        }
        if is_cut(&statement.text) {
            return Ok(Some(Err("query is truncated")));
        }
        if !is_reading(&statement.text, SqlDialect::MySql) {
            return Ok(Some(Err("query contains reserved word")));
        }
        match explain_statement(lease, statement).await {
            Ok(plan) => Ok(convert_plan(&plan["query_block"]).map(Ok)),
            Err(QueryError::Rejected(reason)) => {
                tracing::debug!("failed to explain statement {}: {reason}", statement.digest);
                // A permission error is permanent.
                if reason.contains("denied") {
                    self.refused.insert(statement.key());
                }
                Ok(None)
            }
            Err(fault) => Err(fault.into()),
        }
    }
}

impl DatabaseCollector for ExplainPlanCollector<'_> {
    const NAME: &'static str = "explain_plans";

    fn interval(&self) -> Duration {
        self.options.interval
    }

    async fn collect(&mut self, events: &EventSender) -> Result<(), ObserveError> {
        let lease = self.server.lease().await?;
        let has_samples = !is_mariadb(lease.connection()) && lease.connection().version[0] >= 8;
        drop(lease);
        if !has_samples {
            // This server keeps only digests, which cannot be explained.
            return Ok(());
        }
        if self.waiting.is_empty() {
            self.find().await?;
        }
        let mut lease = self.server.lease().await?;
        let rest = self.waiting.len().saturating_sub(self.batch);
        let mut lines = Vec::new();
        for statement in self.waiting.split_off(rest) {
            if let Some(outcome) = self.outcome(&mut lease, &statement).await? {
                let subject = PlanSubject {
                    engine: "MySQL",
                    version: self.version,
                    database: &statement.schema,
                    statement: &statement.digest,
                };
                lines.push(subject.line(&outcome));
                self.throttle.record(statement.key());
            }
            events.send_if_full(&mut lines).await;
        }
        events.send_lines(lines).await;
        Ok(())
    }
}

async fn explain_statement(
    lease: &mut ConnectionLease<'_, MysqlConnection>,
    statement: &DigestStatement,
) -> Result<Value, QueryError> {
    lease
        .run_query(&format!("USE {}", quote_identifier(&statement.schema)))
        .await?;
    // MySQL 8.3 added a second format. Older servers use the first and lack the setting.
    if lease.connection().version >= [8, 3, 0] {
        lease
            .run_query("SET SESSION explain_json_format_version = 1")
            .await?;
    }
    let rows = lease
        .run_query(&format!("EXPLAIN FORMAT=JSON {}", statement.text))
        .await?;
    let plan = rows.rows.iter().flatten().flatten().next();
    serde_json::from_str(plan.map_or("", String::as_str))
        .map_err(|error| QueryError::Rejected(format!("invalid plan: {error}")))
}
