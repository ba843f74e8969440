//! Runs queries for callers that build their own metrics.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use tokio::time::Instant;

use super::{connection::PostgresConnection, source::DataSource};
use crate::sql::{ConnectError, QueryError, SqlConnection, SqlQuery};

/// The values of a row by column name, without nulls.
pub type NamedRow = BTreeMap<String, String>;

/// A connection to one database, with one deadline for all its queries.
pub struct PostgresSession {
    connection: PostgresConnection,
    deadline: Instant,
}

impl PostgresSession {
    /// Connects and logs in.
    #[boxed]
    pub async fn open(
        source: &DataSource,
        database: &str,
        deadline: Instant,
    ) -> Result<Self, ConnectError> {
        let source = source.database(database);
        let connection = PostgresConnection::open(&source, deadline).await?;
        Ok(Self {
            connection,
            deadline,
        })
    }

    /// The major version of the server.
    pub fn major_version(&self) -> u32 {
        self.connection.version[0]
    }

    /// Runs statements of which one returns rows.
    #[boxed]
    pub async fn query(&mut self, sql: &str) -> Result<Vec<NamedRow>, QueryError> {
        let query = SqlQuery {
            sql: sql.to_owned(),
            ..SqlQuery::default()
        };
        let result = self.connection.query(&query, self.deadline).await?;
        let rows = result.rows.into_iter().map(|row| -> NamedRow {
            let cells = result.columns.iter().zip(row);
            cells
                .filter_map(|(column, value)| Some((column.clone(), value?)))
                .collect()
        });
        Ok(rows.collect())
    }
}
