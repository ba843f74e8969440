//! Collects explain plans of recent statements, without executing them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use serde_json::Value;

use super::{
    super::{
        DatabaseCollector, EventSender, KeyThrottle, SqlRowReader,
        lexer::{SqlDialect, TokenKind, tokens},
        plan::{PlanDetails, PlanNode, PlanSubject},
        statement::{is_cut, is_reading, redact_literals},
    },
    Exclusions, Server, single_value,
};
use crate::{
    observability::ObserveError,
    postgres::PostgresConnection,
    sql::{ConnectionLease, QueryError},
};

/// Number of statement texts to fetch per query.
const STATEMENTS: usize = 200;

/// Error messages that indicate a permanent failure.
const PERMANENT_ERRORS: [&str; 2] = ["permission denied", "syntax error"];

/// Identifies a statement by database and query ID.
type Key = (String, String);

/// The `explain_plans` collector.
pub(super) struct ExplainPlanCollector<'o> {
    interval: Duration,
    /// Fraction of the pending statements to explain per run.
    ratio: f64,
    server: &'o Server,
    excluded: Exclusions<'o>,
    version: String,
    /// Statements waiting to be explained, and how many to take per run.
    waiting: Vec<Key>,
    batch: usize,
    /// Call count of each statement when it was last explained. `None` means it can never be
    /// explained.
    explained_calls: HashMap<Key, Option<u64>>,
    throttle: KeyThrottle,
}

impl<'o> ExplainPlanCollector<'o> {
    pub(super) fn new(
        interval: Duration,
        ratio: f64,
        server: &'o Server,
        excluded: Exclusions<'o>,
        version: &str,
    ) -> Self {
        let number = version.split(' ').next().unwrap_or_default();
        Self {
            interval,
            ratio,
            server,
            excluded,
            version: format!("{number}.0"),
            waiting: Vec::new(),
            batch: 0,
            explained_calls: HashMap::new(),
            throttle: KeyThrottle::default(),
        }
    }

    /// Queues the statements that have run since they were last explained.
    async fn find(&mut self) -> Result<(), ObserveError> {
        // Skip the statement texts, which are large and stored in a file.
        let query = format!(
            "SELECT d.datname, s.queryid, sum(s.calls) \
             FROM pg_stat_statements(false) s JOIN pg_database d ON d.oid = s.dbid \
             WHERE s.queryid IS NOT NULL AND NOT d.datistemplate AND d.datallowconn AND {} AND {} GROUP BY 1, 2",
            self.excluded.database("d.datname"),
            self.excluded.user("pg_get_userbyid(s.userid)"),
        );
        let rows = self.server.run_query(|_| query).await?;
        let call_counts: HashMap<Key, u64> =
            rows.rows.iter().map(|row| read_call_count(row)).collect();
        self.explained_calls
            .retain(|key, _| call_counts.contains_key(key));
        let keys: BTreeSet<String> = call_counts.keys().map(throttle_key).collect();
        self.throttle.keep(|key| keys.contains(key));
        for (key, calls) in call_counts {
            let explained_calls = self.explained_calls.entry(key.clone()).or_insert(Some(0));
            // Denylisted statements are reported again periodically.
            if *explained_calls != Some(calls) && self.throttle.is_due(&throttle_key(&key)) {
                *explained_calls = explained_calls.map(|_| calls);
                self.waiting.push(key);
            }
        }
        self.batch = (self.waiting.len() as f64 * self.ratio).ceil() as usize;
        Ok(())
    }

    /// Fetches the texts of statements.
    async fn statement_queries(&self, keys: &[Key]) -> Result<BTreeMap<Key, String>, ObserveError> {
        let numbers = keys.iter().map(|(_, number)| number.as_str());
        let numbers: BTreeSet<&str> = numbers.collect();
        let query = format!(
            "SELECT d.datname, s.queryid, s.query FROM pg_stat_statements s JOIN pg_database d ON d.oid = s.dbid \
             WHERE s.queryid IN ({}) AND s.query IS NOT NULL",
            numbers.into_iter().collect::<Vec<_>>().join(", "),
        );
        let rows = self.server.run_query(|_| query).await?;
        let texts = rows.rows.iter().map(|row| {
            let mut fields = SqlRowReader::new(row);
            ((fields.text(), fields.text()), fields.text())
        });
        let texts = texts.filter(|(key, _)| keys.contains(key));
        Ok(texts.collect())
    }

    /// Explains the statements of one database.
    async fn explain(
        &mut self,
        database: &str,
        statements: Vec<(String, String)>,
        events: &EventSender,
    ) -> Result<(), ObserveError> {
        let source = self.server.source().database(database);
        let mut lease = None;
        let mut lines = Vec::new();

        for (number, text) in statements {
            let key = (database.to_owned(), number);
            let outcome = if matches!(self.explained_calls.get(&key), Some(None)) {
                Some(Err("query denylisted"))
            } else if is_cut(&text) {
                Some(Err("query is truncated"))
            } else if !is_reading(&text, SqlDialect::PostgreSql) {
                Some(Err("query contains reserved word"))
            } else {
                let lease = match &mut lease {
                    Some(lease) => lease,
                    None => lease.insert(
                        prepare_session(self.server.visit(&source).await?, database).await?,
                    ),
                };
                match fetch_plan(lease, &text).await {
                    Ok(step) => Some(Ok(step)),
                    Err(QueryError::Rejected(reason)) => {
                        tracing::debug!(
                            "failed to explain statement {} in {database}: {reason}",
                            key.1
                        );
                        if PERMANENT_ERRORS
                            .iter()
                            .any(|lasting| reason.contains(lasting))
                        {
                            self.explained_calls.insert(key.clone(), None);
                        }
                        None
                    }
                    Err(fault) => return Err(ObserveError::within(database, fault)),
                }
            };
            if let Some(outcome) = outcome {
                let subject = PlanSubject {
                    engine: "PostgreSQL",
                    version: &self.version,
                    database,
                    statement: &key.1,
                };
                lines.push(subject.line(&outcome));
                self.throttle.record(throttle_key(&key));
            }
            events.send_if_full(&mut lines).await;
        }

        events.send_lines(lines).await;
        Ok(())
    }
}

impl DatabaseCollector for ExplainPlanCollector<'_> {
    const NAME: &'static str = "explain_plans";

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn collect(&mut self, events: &EventSender) -> Result<(), ObserveError> {
        if self.waiting.is_empty() {
            self.find().await?;
        }
        let rest = self.waiting.len().saturating_sub(self.batch);
        let batch = self.waiting.split_off(rest);
        let mut failed = Vec::new();
        for keys in batch.chunks(STATEMENTS) {
            let mut databases: BTreeMap<String, Vec<(String, String)>> = BTreeMap::new();
            for ((database, number), text) in self.statement_queries(keys).await? {
                databases.entry(database).or_default().push((number, text));
            }
            for (database, statements) in databases {
                failed.extend(self.explain(&database, statements, events).await.err());
            }
        }
        if failed.is_empty() {
            Ok(())
        } else {
            Err(ObserveError::Several(failed))
        }
    }
}

fn read_call_count(row: &[Option<String>]) -> (Key, u64) {
    let mut fields = SqlRowReader::new(row);
    (
        (fields.text(), fields.text()),
        fields.number().unwrap_or_default(),
    )
}

fn throttle_key((database, number): &Key) -> String {
    format!("{number} {database}")
}

/// Makes the session read-only and forces generic plans.
async fn prepare_session<'l>(
    mut lease: ConnectionLease<'l, PostgresConnection>,
    database: &str,
) -> Result<ConnectionLease<'l, PostgresConnection>, ObserveError> {
    let settings = format!(
        "SET default_transaction_read_only = on; SET plan_cache_mode = force_generic_plan; \
         SET search_path = \"{}\", public",
        database.replace('"', "\"\"")
    );
    lease.run_query(&settings).await?;
    Ok(lease)
}

async fn fetch_plan(
    lease: &mut ConnectionLease<'_, PostgresConnection>,
    statement: &str,
) -> Result<PlanNode, QueryError> {
    lease
        .run_query(&format!("PREPARE corten_plan AS {statement}"))
        .await?;
    let values = vec!["NULL"; count_parameters(statement)].join(", ");
    let values = if values.is_empty() {
        values
    } else {
        format!("({values})")
    };
    let explained = lease
        .run_query(&format!(
            "EXPLAIN (FORMAT JSON) EXECUTE corten_plan{values}"
        ))
        .await;
    lease.run_query("DEALLOCATE corten_plan").await?;
    let rows = explained?;
    let plans: Value = serde_json::from_str(single_value(&rows))
        .map_err(|error| QueryError::Rejected(format!("invalid plan: {error}")))?;
    Ok(convert_node(&plans[0]["Plan"]))
}

/// Returns the number of parameters, which is the highest placeholder number.
fn count_parameters(statement: &str) -> usize {
    let parameters = tokens(statement, SqlDialect::PostgreSql)
        .filter(|token| token.kind == TokenKind::Parameter);
    let numbers = parameters.filter_map(|token| token.text.strip_prefix('$')?.parse().ok());
    numbers.max().unwrap_or(0)
}

fn convert_node(node: &Value) -> PlanNode {
    let text = |name: &str| {
        let text = node[name].as_str().filter(|text| !text.is_empty());
        text.map(str::to_owned)
    };
    let texts = |name: &str| -> Vec<String> {
        let texts = node[name].as_array().into_iter().flatten();
        texts.filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let children = node["Plans"].as_array().map_or(&[][..], Vec::as_slice);
    let cost = |node: &Value| node["Total Cost"].as_f64().unwrap_or_default();
    let own_cost = cost(node) - children.iter().map(cost).sum::<f64>();
    PlanNode {
        operation: name_operation(node),
        details: PlanDetails {
            estimated_rows: node["Plan Rows"].as_i64().unwrap_or_default(),
            estimated_cost: Some(((own_cost * 100.0).round() / 100.0).max(0.0)),
            alias: text("Alias"),
            key_used: text("Index Name"),
            join_type: text("Join Type"),
            join_algorithm: (node["Node Type"] == "Hash Join").then_some("hash"),
            condition: text("Filter")
                .map(|filter| redact_literals(&filter, SqlDialect::PostgreSql)),
            group_by_keys: texts("Group Key"),
            sort_keys: texts("Sort Key"),
            ..PlanDetails::default()
        },
        children: children.iter().map(convert_node).collect(),
    }
}

/// Names a plan node's operation, such as `Partial Hashed Aggregate`.
fn name_operation(node: &Value) -> String {
    let text = |name: &str| node[name].as_str().unwrap_or_default();
    let strategy = match text("Strategy") {
        "Sorted" => "Group",
        "Plain" => "",
        other => other,
    };
    let parallel = match node["Parallel Aware"].as_bool() {
        Some(true) => "Parallel",
        _ => "",
    };
    let words = [text("Partial Mode"), strategy, parallel, text("Node Type")];
    let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn converts_plan_to_common_format() {
        let plan = json!({
            "Node Type": "Aggregate", "Strategy": "Hashed", "Partial Mode": "Finalize", "Total Cost": 20.5,
            "Plan Rows": 3, "Group Key": ["a.b"],
            "Plans": [{
                "Node Type": "Hash Join", "Join Type": "Inner", "Parallel Aware": true, "Total Cost": 18.25,
                "Plan Rows": 7, "Filter": "((name)::text = 'secret'::text)"
            }]
        });
        assert_eq!(
            serde_json::to_value(convert_node(&plan)).unwrap(),
            json!({
                "operation": "Finalize Hashed Aggregate",
                "details": {"estimatedRows": 3, "estimatedCost": 2.25, "groupByKeys": ["a.b"]},
                "children": [{
                    "operation": "Parallel Hash Join",
                    "details": {
                        "estimatedRows": 7, "estimatedCost": 18.25, "joinType": "Inner", "joinAlgorithm": "hash",
                        "condition": "((name)::text = ?::text)"
                    }
                }]
            })
        );
        assert_eq!(count_parameters("SELECT $2, $1, $2, '$9'"), 2);
    }
}
