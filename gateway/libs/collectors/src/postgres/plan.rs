//! Selects the queries to run on each server.

use super::{
    PostgresCollector,
    collectors::{self, STATEMENT_QUERIES},
    queries::CustomQuery,
    settings,
    tables::SERVER,
};
use crate::sql::{MetricQuery, PlannedQuery, SqlQuery, Version, quote_literal};

/// The purpose of a query.
#[derive(Debug)]
pub(super) enum QueryPurpose {
    /// Metrics that are collected from every data source.
    Server(&'static MetricQuery),
    Settings,
    Collector(&'static MetricQuery),
    /// Lists the other databases.
    Databases,
    Own(CustomQuery),
}

fn planned_query(part: QueryPurpose, name: &str, sql: String) -> PlannedQuery<QueryPurpose> {
    let query = SqlQuery {
        sql,
        ..SqlQuery::default()
    };
    PlannedQuery {
        part,
        name: name.to_owned(),
        query,
    }
}

impl PostgresCollector {
    /// Returns the queries for the data source at index `at`.
    pub(super) fn plan(
        &self,
        at: usize,
        version: Version,
        queries: &[CustomQuery],
    ) -> Vec<PlannedQuery<QueryPurpose>> {
        let mut planned_queries = Vec::new();
        // Several data sources can share a server, whose metrics are collected once.
        let name = self.servers[at].source.server();
        let is_new = !self.servers[..at]
            .iter()
            .any(|other| other.source.server() == name);

        if self.options.defaults && is_new {
            let is_replaced = |name: &str| queries.iter().any(|query| query.name == name);
            for table in SERVER {
                let name = table.prefixes[0].trim_end_matches('_');
                if !is_replaced(name) {
                    planned_queries.push(planned_query(
                        QueryPurpose::Server(table),
                        name,
                        table.query(version, &[]),
                    ));
                }
            }
            if self.options.settings {
                planned_queries.push(planned_query(
                    QueryPurpose::Settings,
                    "pg_settings",
                    settings::QUERY.to_owned(),
                ));
            }
        }

        if self.options.defaults && at == 0 {
            let values = self.values(version);
            let is_chosen = |collector| match collector {
                STATEMENT_QUERIES => {
                    self.options.statements.texts
                        && self.options.collectors.contains("stat_statements")
                }
                collector => self.options.collectors.contains(collector),
            };
            for table in collectors::all_tables().filter(|table| is_chosen(table.collector)) {
                if table.is_in(version) {
                    let sql = table.query(version, &values);
                    planned_queries.push(planned_query(
                        QueryPurpose::Collector(table),
                        table.collector,
                        sql,
                    ));
                }
            }
        }

        if self.options.discovery {
            let others = "SELECT datname FROM pg_database
                WHERE datallowconn AND NOT datistemplate AND datname <> current_database()";
            planned_queries.push(planned_query(
                QueryPurpose::Databases,
                "pg_database",
                others.to_owned(),
            ));
        }
        planned_queries.extend(plan_custom_queries(queries, version));
        planned_queries
    }

    /// Values for the `{placeholders}` in table queries. A value can use placeholders that come
    /// later in the list.
    fn values(&self, version: Version) -> [(&'static str, String); 7] {
        let statements = &self.options.statements;
        let list = |names: &[String]| {
            names
                .iter()
                .map(|name| quote_literal(name))
                .collect::<Vec<_>>()
                .join(", ")
        };

        // Skip the cheapest 10% of statements.
        let mut filter = "s.{time} > (SELECT percentile_cont(0.1) WITHIN GROUP (ORDER BY {time})
            FROM pg_stat_statements(false))"
            .to_owned();
        for (column, names) in [
            ("d.datname", &statements.excluded_databases),
            ("pg_get_userbyid(s.userid)", &statements.excluded_users),
        ] {
            if !names.is_empty() {
                filter = format!("{filter} AND {column} NOT IN ({})", list(names));
            }
        }

        let time = ["total_time", "total_exec_time"][usize::from(version >= [13, 0, 0])];
        let blocks = ["", "shared_"][usize::from(version >= [17, 0, 0])];
        [
            ("excluded_databases", list(&self.options.excluded_databases)),
            ("statements", filter),
            ("time", time.to_owned()),
            ("read_time", format!("{blocks}blk_read_time")),
            ("write_time", format!("{blocks}blk_write_time")),
            ("length", statements.length.to_string()),
            ("limit", statements.limit.to_string()),
        ]
    }
}

/// Returns the custom queries that apply to this version.
pub(super) fn plan_custom_queries(
    queries: &[CustomQuery],
    version: Version,
) -> impl Iterator<Item = PlannedQuery<QueryPurpose>> {
    let queries = queries.iter().filter(move |query| query.is_for(version));
    queries.map(|query| PlannedQuery {
        part: QueryPurpose::Own(query.clone()),
        name: query.name.clone(),
        query: SqlQuery {
            sql: query.sql.clone(),
            is_foreign: true,
            cache: query.cache,
            timeout: None,
        },
    })
}
