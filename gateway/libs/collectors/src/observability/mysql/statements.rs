//! Collects the digests of recent statements and the tables they reference.

use std::time::Duration;

use super::{
    super::{
        DatabaseCollector, EventSender, LogLine, SqlRowReader,
        lexer::SqlDialect,
        statement::{find_tables, is_cut},
        text::LogfmtBuilder,
    },
    Server, is_mariadb,
};
use crate::observability::ObserveError;

/// The `query_details` collector.
pub(super) struct QueryDetailsCollector<'o> {
    pub(super) interval: Duration,
    /// Maximum number of statements.
    pub(super) limit: u64,
    pub(super) server: &'o Server,
    pub(super) excluded: &'o str,
}

impl DatabaseCollector for QueryDetailsCollector<'_> {
    const NAME: &'static str = "query_details";

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn collect(&mut self, events: &EventSender) -> Result<(), ObserveError> {
        let rows = self.server.run_query(|connection| {
            // Fetch the unredacted sample only if the digest text is truncated and may lack table
            // names.
            let sample = if is_mariadb(connection) || connection.version[0] < 8 { "NULL" } else { "if(digest_text LIKE '%...', query_sample_text, NULL)" };
            format!(
                "SELECT schema_name, digest, digest_text, {sample} \
                 FROM performance_schema.events_statements_summary_by_digest \
                 WHERE last_seen > now() - INTERVAL 1 DAY AND digest IS NOT NULL AND schema_name NOT IN {} \
                 ORDER BY last_seen DESC LIMIT {}",
                self.excluded, self.limit
            )
        });
        let mut lines = Vec::new();
        for row in &rows.await?.rows {
            let mut fields = SqlRowReader::new(row);
            let [schema, digest, statement] = std::array::from_fn(|_| fields.text());
            write_statement(&schema, &digest, &statement, fields.next(), &mut lines);
            events.send_if_full(&mut lines).await;
        }
        events.send_lines(lines).await;
        Ok(())
    }
}

fn write_statement(
    schema: &str,
    digest: &str,
    statement: &str,
    sample: Option<&str>,
    lines: &mut Vec<LogLine>,
) {
    let whole = std::iter::once(statement)
        .chain(sample)
        .find(|text| !is_cut(text));
    let mut add = |op, text: LogfmtBuilder| {
        let time = None;
        let text = text.finish();
        lines.push(LogLine { op, time, text });
    };
    let text = LogfmtBuilder::new()
        .pair("schema", schema)
        .pair("parseable", whole.is_some())
        .pair("digest", digest)
        .pair("digest_text", statement);
    add("query_association", text);
    for table in find_tables(whole.unwrap_or(statement), SqlDialect::MySql) {
        let text = LogfmtBuilder::new()
            .pair("schema", schema)
            .pair("digest", digest)
            .pair("table", table);
        add("query_parsed_table_name", text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_digest_uses_tables_of_its_sample() {
        let mut lines = Vec::new();
        write_statement(
            "shop",
            "abc",
            "SELECT * FROM `a` WHERE `b` IN (...)",
            None,
            &mut lines,
        );
        write_statement(
            "shop",
            "def",
            "SELECT `x` , ...",
            Some("SELECT x, 'secret' FROM b"),
            &mut lines,
        );
        write_statement(
            "shop",
            "ghi",
            "SELECT * FROM `a` , ...",
            Some("SELECT ..."),
            &mut lines,
        );

        let texts: Vec<&str> = lines.iter().map(|line| &*line.text).collect();
        assert_eq!(
            texts,
            [
                "level=\"info\" schema=\"shop\" parseable=\"true\" digest=\"abc\" \
                 digest_text=\"SELECT * FROM `a` WHERE `b` IN (...)\"",
                "level=\"info\" schema=\"shop\" digest=\"abc\" table=\"a\"",
                "level=\"info\" schema=\"shop\" parseable=\"true\" digest=\"def\" digest_text=\"SELECT `x` , ...\"",
                "level=\"info\" schema=\"shop\" digest=\"def\" table=\"b\"",
                "level=\"info\" schema=\"shop\" parseable=\"false\" digest=\"ghi\" \
                 digest_text=\"SELECT * FROM `a` , ...\"",
                "level=\"info\" schema=\"shop\" digest=\"ghi\" table=\"a\"",
            ]
        );
    }
}
