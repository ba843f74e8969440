//! Collects the table schemas of all databases. Every run lists the tables, and each definition is
//! sent once per half hour.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde_json::Value;

use super::{
    super::{
        DatabaseCollector, EventSender, KeyThrottle, LogLine, SqlRowReader, format_list,
        table::{
            ColumnDefinition, ForeignKey, IndexDefinition, TableDefinition, encode_json_base64,
        },
        text::LogfmtBuilder,
    },
    Exclusions, Server, Tables,
};
use crate::{
    observability::ObserveError,
    postgres::PostgresConnection,
    sql::{ConnectionLease, quote_literal},
};

/// Number of tables to describe per query.
const TABLES: usize = 200;

/// SQL condition that excludes the system schemas.
const OWN: &str = "n.nspname NOT IN ('information_schema', 'pg_catalog', 'pg_toast') \
                   AND n.nspname NOT LIKE 'pg\\_temp\\_%' AND n.nspname NOT LIKE 'pg\\_toast\\_%'";

/// A schema name and a table name.
type TableName = (String, String);

/// The `schema_details` collector.
pub(super) struct SchemaCollector<'o> {
    interval: Duration,
    server: &'o Server,
    excluded: Exclusions<'o>,
    tables: Tables,
    throttle: KeyThrottle,
}

impl<'o> SchemaCollector<'o> {
    pub(super) fn new(
        interval: Duration,
        server: &'o Server,
        excluded: Exclusions<'o>,
        tables: Tables,
    ) -> Self {
        Self {
            interval,
            server,
            excluded,
            tables,
            throttle: KeyThrottle::default(),
        }
    }

    async fn collect_database(
        &mut self,
        database: &str,
        events: &EventSender,
    ) -> Result<(), ObserveError> {
        let source = self.server.source().database(database);
        let mut lease = self.server.visit(&source).await?;
        let query = format!(
            "SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
             WHERE {OWN} AND c.relkind IN ('r', 'v', 'm', 'f', 'p') AND c.relname NOT LIKE 'pg\\_%' ORDER BY 1, 2"
        );
        let rows = lease.run_query(&query).await?;
        let table_names: BTreeSet<TableName> = rows
            .rows
            .iter()
            .map(|row| read_table_name(&mut SqlRowReader::new(row)))
            .collect();
        let detected = table_names.iter().map(|table_name| LogLine {
            op: "table_detection",
            time: None,
            text: start_line(database, table_name).finish(),
        });
        events.send_lines(detected.collect()).await;
        self.tables
            .lock()
            .insert(database.to_owned(), table_names.clone());

        let due =
            |table_name: &&TableName| self.throttle.is_due(&throttle_key(database, table_name));
        let due: Vec<TableName> = table_names.iter().filter(due).cloned().collect();
        for batch in due.chunks(TABLES) {
            let definitions = describe_tables(&mut lease, batch).await?;
            let lines = definitions.iter().map(|(table_name, table)| LogLine {
                op: "create_statement",
                time: None,
                text: start_line(database, table_name)
                    .pair("table_spec", encode_json_base64(table))
                    .finish(),
            });
            events.send_lines(lines.collect()).await;
            for table_name in batch {
                self.throttle.record(throttle_key(database, table_name));
            }
        }
        Ok(())
    }
}

impl DatabaseCollector for SchemaCollector<'_> {
    const NAME: &'static str = "schema_details";

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn collect(&mut self, events: &EventSender) -> Result<(), ObserveError> {
        let query = format!(
            "SELECT d.datname FROM pg_database d WHERE NOT d.datistemplate AND d.datallowconn \
             AND has_database_privilege(d.datname, 'CONNECT') AND {} ORDER BY 1",
            self.excluded.database("d.datname"),
        );
        let rows = self.server.run_query(|_| query).await?;
        let databases: Vec<String> = rows.rows.into_iter().flatten().flatten().collect();

        // A failing database does not stop the others.
        let mut failed = Vec::new();
        for database in &databases {
            if let Err(error) = self.collect_database(database, events).await {
                failed.push(ObserveError::within(database, error));
            }
        }

        let mut tables = self.tables.lock();
        tables.retain(|database, _| databases.contains(database));
        let exists = |key: &str| {
            let mut parts = key.splitn(3, '\0').map(str::to_owned);
            let [database, schema, table] =
                std::array::from_fn(|_| parts.next().unwrap_or_default());
            let table_names = tables.get(&database);
            table_names.is_some_and(|table_names| table_names.contains(&(schema, table)))
        };
        self.throttle.keep(exists);

        if failed.is_empty() {
            Ok(())
        } else {
            Err(ObserveError::Several(failed))
        }
    }
}

/// Joins names with NUL, which cannot occur in them.
fn throttle_key(database: &str, (schema, table): &TableName) -> String {
    [database, schema, table].join("\0")
}

fn read_table_name(fields: &mut SqlRowReader<'_>) -> TableName {
    (fields.text(), fields.text())
}

fn start_line(database: &str, (schema, table): &TableName) -> LogfmtBuilder {
    LogfmtBuilder::new()
        .pair("datname", database)
        .pair("schema", schema)
        .pair("table", table)
}

/// Fetches the columns, indexes and foreign keys of tables.
async fn describe_tables(
    lease: &mut ConnectionLease<'_, PostgresConnection>,
    table_names: &[TableName],
) -> Result<BTreeMap<TableName, TableDefinition>, ObserveError> {
    let names = format_list(
        table_names.iter().map(|(schema, _)| schema.as_str()),
        quote_literal,
    );
    let pairs = table_names
        .iter()
        .map(|(schema, table)| format!("({}, {})", quote_literal(schema), quote_literal(table)));
    let filter = format!(
        "n.nspname IN {names} AND (n.nspname, t.relname) IN ({})",
        pairs.collect::<Vec<_>>().join(", ")
    );

    let columns = format!(
        "SELECT n.nspname, t.relname, a.attname, a.atttypid::regtype, a.attnotnull, \
            pg_get_expr(d.adbin, d.adrelid), a.attidentity, \
            EXISTS (SELECT FROM pg_constraint k \
                WHERE k.conrelid = t.oid AND k.contype = 'p' AND a.attnum = ANY (k.conkey)) \
         FROM pg_attribute a JOIN pg_class t ON t.oid = a.attrelid JOIN pg_namespace n ON n.oid = t.relnamespace \
            LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum \
         WHERE {filter} AND a.attnum > 0 AND NOT a.attisdropped ORDER BY 1, 2, a.attnum"
    );
    // Column number 0 means an expression.
    let indexes = format!(
        "SELECT n.nspname, t.relname, i.relname, m.amname, x.indisunique, \
            json_agg(a.attname ORDER BY p) FILTER (WHERE x.indkey[p] <> 0), \
            json_agg(pg_get_indexdef(x.indexrelid, p + 1, true) ORDER BY p) FILTER (WHERE x.indkey[p] = 0), \
            bool_or(a.attnotnull IS NOT TRUE) \
         FROM pg_index x JOIN pg_class i ON i.oid = x.indexrelid JOIN pg_am m ON m.oid = i.relam \
            JOIN pg_class t ON t.oid = x.indrelid JOIN pg_namespace n ON n.oid = t.relnamespace \
            CROSS JOIN generate_subscripts(x.indkey, 1) p \
            LEFT JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum = x.indkey[p] \
         WHERE {filter} GROUP BY 1, 2, 3, 4, 5 ORDER BY 1, 2, 3"
    );
    let keys = format!(
        "SELECT n.nspname, t.relname, k.conname, a.attname, r.relname, b.attname \
         FROM pg_constraint k JOIN pg_class t ON t.oid = k.conrelid JOIN pg_namespace n ON n.oid = t.relnamespace \
            JOIN pg_class r ON r.oid = k.confrelid CROSS JOIN generate_subscripts(k.conkey, 1) p \
            JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum = k.conkey[p] \
            JOIN pg_attribute b ON b.attrelid = r.oid AND b.attnum = k.confkey[p] \
         WHERE {filter} AND k.contype = 'f' ORDER BY 1, 2, 3, p"
    );

    let mut tables: BTreeMap<TableName, TableDefinition> = BTreeMap::new();
    for row in &lease.run_query(&columns).await?.rows {
        let mut fields = SqlRowReader::new(row);
        tables
            .entry(read_table_name(&mut fields))
            .or_default()
            .columns
            .push(read_column(fields));
    }

    for row in &lease.run_query(&indexes).await?.rows {
        let mut fields = SqlRowReader::new(row);
        tables
            .entry(read_table_name(&mut fields))
            .or_default()
            .indexes
            .push(read_index(fields));
    }

    for row in &lease.run_query(&keys).await?.rows {
        let mut fields = SqlRowReader::new(row);
        let table_name = read_table_name(&mut fields);
        let [
            name,
            column_name,
            referenced_table_name,
            referenced_column_name,
        ] = std::array::from_fn(|_| fields.text());
        tables
            .entry(table_name)
            .or_default()
            .foreign_keys
            .push(ForeignKey {
                name,
                column_name,
                referenced_table_name,
                referenced_column_name,
            });
    }
    Ok(tables)
}

fn read_column(mut fields: SqlRowReader<'_>) -> ColumnDefinition {
    let name = fields.text();
    let kind = fields.text();
    let not_null = fields.flag();
    let default_value = fields.text();
    let is_identity = matches!(fields.next(), Some("a" | "d"));
    ColumnDefinition {
        name,
        kind,
        not_null,
        auto_increment: is_identity || default_value.to_lowercase().contains("nextval("),
        primary_key: fields.flag(),
        default_value,
    }
}

fn read_index(mut fields: SqlRowReader<'_>) -> IndexDefinition {
    let name = fields.text();
    let kind = fields.text();
    let unique = fields.flag();
    let mut names = || -> Option<Vec<String>> {
        let names: Value = serde_json::from_str(fields.next()?).ok()?;
        let names = names.as_array()?.iter().filter_map(Value::as_str);
        Some(names.map(str::to_owned).collect())
    };
    let columns = names();
    let expressions = names().unwrap_or_default();
    IndexDefinition {
        name,
        kind,
        columns,
        // An expression can evaluate to NULL.
        nullable: fields.flag() || !expressions.is_empty(),
        expressions,
        unique,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::ResultSet;

    fn first_row(rows: &ResultSet) -> SqlRowReader<'_> {
        SqlRowReader::new(&rows.rows[0])
    }

    #[test]
    fn parses_columns_and_indexes() {
        let rows = ResultSet::from_table(
            &[],
            &[&[
                "id",
                "bigint",
                "t",
                "nextval('orders_id_seq'::regclass)",
                "",
                "t",
            ]],
        );
        let definitions = read_column(first_row(&rows));
        assert!(definitions.auto_increment && definitions.primary_key && definitions.not_null);
        let rows = ResultSet::from_table(
            &[],
            &[&["i", "btree", "t", "[\"a\", \"b\"]", "[\"lower(c)\"]", "f"]],
        );
        let definitions = read_index(first_row(&rows));
        assert_eq!(definitions.columns.unwrap(), ["a", "b"]);
        assert_eq!(
            (definitions.expressions, definitions.nullable),
            (vec!["lower(c)".to_owned()], true)
        );
        let rows = ResultSet::from_table(&[], &[&["i", "btree", "f", "-", "[\"lower(c)\"]", "t"]]);
        assert_eq!(read_index(first_row(&rows)).columns, None);
    }
}
