//! Collects the most expensive statements and the tables they reference.

use std::{collections::BTreeSet, time::Duration};

use super::{
    super::{
        DatabaseCollector, EventSender, LogLine, SqlRowReader,
        fingerprint::fingerprint,
        lexer::SqlDialect,
        statement::{TableName, find_tables, strip_secrets},
        text::LogfmtBuilder,
    },
    Exclusions, Server, Tables,
};
use crate::observability::ObserveError;

/// The `query_details` collector, which reads `pg_stat_statements`.
pub(super) struct QueryDetailsCollector<'o> {
    pub(super) interval: Duration,
    /// Maximum number of statements.
    pub(super) limit: u64,
    pub(super) server: &'o Server,
    pub(super) excluded: Exclusions<'o>,
    /// The known tables, if the schema collector is enabled.
    pub(super) tables: Option<Tables>,
    /// Whether to add the fingerprints that logged errors refer to.
    pub(super) with_fingerprints: bool,
}

impl DatabaseCollector for QueryDetailsCollector<'_> {
    const NAME: &'static str = "query_details";

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn collect(&mut self, events: &EventSender) -> Result<(), ObserveError> {
        let query = format!(
            "SELECT s.queryid, d.datname, s.query \
             FROM pg_stat_statements s JOIN pg_database d ON d.oid = s.dbid \
             WHERE s.total_exec_time > \
                (SELECT percentile_cont(0.1) WITHIN GROUP (ORDER BY total_exec_time) FROM pg_stat_statements) \
                AND {} AND {} ORDER BY s.total_exec_time DESC LIMIT {}",
            self.excluded.database("d.datname"),
            self.excluded.user("pg_get_userbyid(s.userid)"),
            self.limit,
        );
        let rows = self.server.run_query(|_| query).await?;
        let tables = self.tables.as_ref().map(|tables| tables.lock().clone());
        let tables = tables.unwrap_or_default();
        let none = BTreeSet::new();
        let mut lines = Vec::new();
        for row in &rows.rows {
            let mut fields = SqlRowReader::new(row);
            let [id, database, statement] = std::array::from_fn(|_| fields.text());
            let known = tables.get(&database).unwrap_or(&none);
            let number = self.with_fingerprints.then(|| fingerprint(&statement));
            let number = number.flatten();
            write_statement(&id, number, &database, &statement, known, &mut lines);
            events.send_if_full(&mut lines).await;
        }
        events.send_lines(lines).await;
        Ok(())
    }
}

fn write_statement(
    id: &str,
    number: Option<String>,
    database: &str,
    statement: &str,
    known: &BTreeSet<(String, String)>,
    lines: &mut Vec<LogLine>,
) {
    let mut add = |op, text: LogfmtBuilder| {
        let time = None;
        let text = text.finish();
        lines.push(LogLine { op, time, text });
    };

    let text = LogfmtBuilder::new()
        .pair("queryid", id)
        .optional_pair("query_fingerprint", number)
        .pair(
            "querytext",
            strip_secrets(statement, SqlDialect::PostgreSql),
        )
        .pair("datname", database);
    add("query_association", text);

    for name in find_tables(statement, SqlDialect::PostgreSql) {
        let text = LogfmtBuilder::new()
            .pair("queryid", id)
            .pair("datname", database)
            .pair("table", &name)
            .pair("validated", is_known(&name, known));
        add("query_parsed_table_name", text);
    }
}

/// Whether the table exists. An unqualified name can match any schema.
fn is_known(name: &TableName, known: &BTreeSet<(String, String)>) -> bool {
    match &name.schema {
        Some(schema) => known.contains(&(schema.clone(), name.table.clone())),
        None => known.iter().any(|(_, table)| *table == name.table),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statement_is_reported_with_its_tables() {
        let known = [("public", "orders"), ("shop", "Items")];
        let known = known.map(|(schema, table)| (schema.to_owned(), table.to_owned()));
        let mut lines = Vec::new();
        let statement = "SELECT * /* why */ FROM Orders, shop.\"Items\", gone WHERE a = $1";
        write_statement("-7", None, "app", statement, &known.into(), &mut lines);
        let texts: Vec<&str> = lines.iter().map(|line| &*line.text).collect();
        assert_eq!(
            texts,
            [
                "level=\"info\" queryid=\"-7\" \
                 querytext=\"SELECT *  FROM Orders, shop.\\\"Items\\\", gone WHERE a = $1\" datname=\"app\"",
                "level=\"info\" queryid=\"-7\" datname=\"app\" table=\"gone\" validated=\"false\"",
                "level=\"info\" queryid=\"-7\" datname=\"app\" table=\"orders\" validated=\"true\"",
                "level=\"info\" queryid=\"-7\" datname=\"app\" table=\"shop.Items\" validated=\"true\"",
            ]
        );
    }
}
