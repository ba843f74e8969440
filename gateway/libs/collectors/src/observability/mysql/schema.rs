//! Collects table schemas. Every run lists the tables, and each definition is sent once per half
//! hour.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};

use super::{
    super::{
        DatabaseCollector, EventSender, KeyThrottle, LogLine, SqlRowReader, format_list,
        table::{
            ColumnDefinition, ForeignKey, IndexDefinition, TableDefinition, encode_json_base64,
        },
        text::LogfmtBuilder,
    },
    Server, is_mariadb, quote_identifier, quote_string,
};
use crate::{mysql::MysqlConnection, observability::ObserveError, sql::ConnectionLease};

/// Number of tables to describe per query.
const TABLES: usize = 200;

/// The `schema_details` collector.
pub(super) struct SchemaCollector<'o> {
    interval: Duration,
    server: &'o Server,
    excluded: &'o str,
    throttle: KeyThrottle,
}

impl<'o> SchemaCollector<'o> {
    pub(super) fn new(interval: Duration, server: &'o Server, excluded: &'o str) -> Self {
        Self {
            interval,
            server,
            excluded,
            throttle: KeyThrottle::default(),
        }
    }
}

impl DatabaseCollector for SchemaCollector<'_> {
    const NAME: &'static str = "schema_details";

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn collect(&mut self, events: &EventSender) -> Result<(), ObserveError> {
        let mut lease = self.server.lease().await?;
        let query = format!(
            "SELECT table_schema, table_name FROM information_schema.tables WHERE table_schema NOT IN {} ORDER BY 1, 2",
            self.excluded
        );
        let mut schemas: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for row in &lease.run_query(&query).await?.rows {
            let mut fields = SqlRowReader::new(row);
            schemas
                .entry(fields.text())
                .or_default()
                .push(fields.text());
        }
        let mut lines = Vec::new();
        let mut keys = BTreeSet::new();
        for (schema, tables) in &schemas {
            for table in tables {
                keys.insert(qualify_table(schema, table));
                lines.push(LogLine {
                    op: "table_detection",
                    time: None,
                    text: start_line(schema, table).finish(),
                });
            }
        }
        events.send_lines(lines).await;
        self.throttle.keep(|key| keys.contains(key));

        let mut failed = Vec::new();
        for (schema, mut tables) in schemas {
            tables.retain(|table| self.throttle.is_due(&qualify_table(&schema, table)));
            for batch in tables.chunks(TABLES) {
                let mut lines = Vec::new();
                for (table, definition) in describe_tables(&mut lease, &schema, batch).await? {
                    let qualified_name = qualify_table(&schema, &table);
                    // The table may have been dropped, or access may be denied.
                    let created = match lease
                        .run_query(&format!("SHOW CREATE TABLE {qualified_name}"))
                        .await
                    {
                        Ok(rows) => rows.rows.first().and_then(|row| row.get(1)?.clone()),
                        Err(error) => {
                            failed.push(ObserveError::within(&qualified_name, error));
                            continue;
                        }
                    };
                    let created = BASE64_STANDARD.encode(created.unwrap_or_default());
                    lines.push(LogLine {
                        op: "create_statement",
                        time: None,
                        text: start_line(&schema, &table)
                            .pair("create_statement", created)
                            .pair("table_spec", encode_json_base64(&definition))
                            .finish(),
                    });
                    self.throttle.record(qualified_name);
                }
                events.send_lines(lines).await;
            }
        }
        let count = failed.len();
        match failed.into_iter().next() {
            None => Ok(()),
            Some(first) => Err(ObserveError::Describe {
                count,
                first: Box::new(first),
            }),
        }
    }
}

fn qualify_table(schema: &str, table: &str) -> String {
    format!("{}.{}", quote_identifier(schema), quote_identifier(table))
}

fn start_line(schema: &str, table: &str) -> LogfmtBuilder {
    LogfmtBuilder::new()
        .pair("schema", schema)
        .pair("table", table)
}

/// Fetches the columns, indexes and foreign keys of tables.
async fn describe_tables(
    lease: &mut ConnectionLease<'_, MysqlConnection>,
    schema: &str,
    tables: &[String],
) -> Result<BTreeMap<String, TableDefinition>, ObserveError> {
    let chosen = format!(
        "table_schema = {} AND table_name IN {}",
        quote_string(schema),
        format_list(tables.iter().map(String::as_str), quote_string)
    );
    let columns = format!(
        "SELECT table_name, column_name, column_type, is_nullable, column_default, column_key, extra \
         FROM information_schema.columns WHERE {chosen} ORDER BY table_name, ordinal_position"
    );
    let connection = lease.connection();
    let has_expressions = !is_mariadb(connection) && connection.version >= [8, 0, 13];
    let expression = if has_expressions {
        "expression"
    } else {
        "NULL"
    };
    let indexes = format!(
        "SELECT table_name, index_name, index_type, non_unique, nullable, column_name, {expression} \
         FROM information_schema.statistics WHERE {chosen} ORDER BY table_name, index_name, seq_in_index"
    );
    let keys = format!(
        "SELECT table_name, constraint_name, column_name, referenced_table_name, referenced_column_name \
         FROM information_schema.key_column_usage \
         WHERE {chosen} AND constraint_name <> 'PRIMARY' AND referenced_table_schema IS NOT NULL \
         ORDER BY table_name, constraint_name, ordinal_position"
    );

    let mut definitions: BTreeMap<String, TableDefinition> = BTreeMap::new();
    for row in &lease.run_query(&columns).await?.rows {
        let mut fields = SqlRowReader::new(row);
        definitions
            .entry(fields.text())
            .or_default()
            .columns
            .push(read_column(fields));
    }

    for row in &lease.run_query(&indexes).await?.rows {
        let mut fields = SqlRowReader::new(row);
        add_index_column(
            &mut definitions.entry(fields.text()).or_default().indexes,
            fields,
        );
    }

    for row in &lease.run_query(&keys).await?.rows {
        let mut fields = SqlRowReader::new(row);
        let [
            table,
            name,
            column_name,
            referenced_table_name,
            referenced_column_name,
        ] = std::array::from_fn(|_| fields.text());
        definitions
            .entry(table)
            .or_default()
            .foreign_keys
            .push(ForeignKey {
                name,
                column_name,
                referenced_table_name,
                referenced_column_name,
            });
    }
    Ok(definitions)
}

fn read_column(mut fields: SqlRowReader<'_>) -> ColumnDefinition {
    let [name, kind, nullable] = std::array::from_fn(|_| fields.text());
    let default = fields.next();
    let key = fields.text();
    let extra = fields.text().to_uppercase();
    let updated = "ON UPDATE CURRENT_TIMESTAMP";
    ColumnDefinition {
        name,
        kind,
        not_null: nullable == "NO",
        auto_increment: extra.contains("AUTO_INCREMENT"),
        primary_key: key == "PRI",
        default_value: match default {
            Some(default) if extra.contains(updated) => format!("{default} {updated}"),
            default => default.unwrap_or_default().to_owned(),
        },
    }
}

/// Adds a column to the last index, or starts a new index.
fn add_index_column(indexes: &mut Vec<IndexDefinition>, mut fields: SqlRowReader<'_>) {
    let name = fields.text();
    let kind = fields.text();
    let is_repeatable = fields.flag();
    let nullable = fields.flag();
    let column = fields.next();
    let expression = fields.next();
    if indexes.last().is_none_or(|last| last.name != name) {
        indexes.push(IndexDefinition {
            name,
            kind,
            unique: !is_repeatable,
            nullable,
            ..IndexDefinition::default()
        });
    }
    let Some(index) = indexes.last_mut() else {
        return;
    };
    match (column, expression) {
        (Some(column), _) => index
            .columns
            .get_or_insert_default()
            .push(column.to_owned()),
        (None, expression) => index.expressions.extend(expression.map(str::to_owned)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::ResultSet;

    #[test]
    fn parses_columns_and_indexes() {
        let rows = ResultSet::from_table(
            &[],
            &[&[
                "at",
                "timestamp",
                "NO",
                "now()",
                "",
                "on update current_timestamp()",
            ]],
        );
        let found = read_column(SqlRowReader::new(&rows.rows[0]));
        assert_eq!(found.default_value, "now() ON UPDATE CURRENT_TIMESTAMP");
        assert!(found.not_null && !found.primary_key && !found.auto_increment);

        let rows = ResultSet::from_table(
            &[],
            &[
                &["PRIMARY", "BTREE", "0", "", "id", "-"],
                &["both", "BTREE", "1", "YES", "a", "-"],
                &["both", "BTREE", "1", "", "-", "lower(`b`)"],
            ],
        );
        let mut found = Vec::new();
        rows.rows
            .iter()
            .for_each(|row| add_index_column(&mut found, SqlRowReader::new(row)));
        let [primary, both] = &found[..] else {
            panic!("{found:?}");
        };
        assert!(primary.unique && !primary.nullable && !both.unique && both.nullable);
        assert_eq!(both.columns.as_deref(), Some(&["a".to_owned()][..]));
        assert_eq!(both.expressions, ["lower(`b`)"]);
    }
}
