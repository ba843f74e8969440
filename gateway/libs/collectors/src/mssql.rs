//! Collects Microsoft SQL Server metrics, named as in Alloy's `sql_exporter` configuration, and the
//! results of custom queries.
//!
//! This module implements the TDS protocol, because `tiberius` accepts no TLS configuration. It
//! rejects the self-signed `CA:TRUE` certificates that `openssl req -x509` creates, and trusts the
//! system's CAs even if `certificate` is set.

mod connection;
mod queries;
mod source;
#[cfg(test)]
mod tests;

pub use queries::{QueriesError, QuerySet};
pub use source::{DataSource, EncryptionMode, SourceError};

use std::{sync::Arc, time::Duration};

use protos::prometheus::exposition::Exposition;
use tokio::time::Instant;
use transport::tls::ClientTls;

use crate::{
    dial::Dialer,
    page::ExpositionWriter,
    sql::{ConnectError, DatabaseServer, LogOnce, PlannedQuery, QueryResult},
};
use connection::{LoginSettings, TdsConnection};

/// A scrape failed because the server is unreachable or rejected the login.
#[derive(Debug, thiserror::Error)]
#[error("{server}: {source}")]
pub struct ScrapeError {
    server: String,
    source: ConnectError,
}

/// Options of the SQL Server collector.
pub struct SqlServerOptions {
    /// The server's address and credentials.
    pub source: DataSource,
    /// Opens connections.
    pub dialer: Dialer,
    /// TLS settings, unless encryption is disabled.
    pub tls: Option<Arc<ClientTls>>,
    /// Maximum time to reuse a connection. 0 means no limit.
    pub lifetime: Duration,
    /// Value of the `target` label of `up` and `scrape_duration_seconds`. If empty, they are
    /// omitted.
    pub name: String,
    /// The queries to run.
    pub queries: QuerySet,
    /// Timeout for a whole collection.
    pub limit: Duration,
}

/// The SQL Server collector.
#[derive(Debug)]
pub struct SqlServer {
    server: DatabaseServer<TdsConnection>,
    name: String,
    queries: QuerySet,
    limit: Duration,
    error_log: LogOnce,
}

impl SqlServer {
    /// Creates the collector.
    pub fn new(options: SqlServerOptions) -> Self {
        let login = LoginSettings {
            source: options.source,
            dialer: options.dialer,
            tls: options.tls,
            lifetime: options.lifetime,
        };
        Self {
            server: DatabaseServer::new(login),
            name: options.name,
            queries: options.queries,
            limit: options.limit,
            error_log: LogOnce::default(),
        }
    }

    /// Runs all queries, and writes the results of those that succeed.
    ///
    /// # Errors
    /// Fails if connecting or logging in fails.
    pub async fn collect(&self, exposition: &mut Exposition) -> Result<(), ScrapeError> {
        let started_at = Instant::now();
        let plan = |_: &TdsConnection| {
            let queries = self.queries.0.iter().enumerate();
            let planned_queries = queries.map(|(part, query)| PlannedQuery {
                part,
                name: query.name.clone(),
                query: query.query(),
            });
            ((), planned_queries.collect())
        };
        let outcome = self.server.run_queries(plan, started_at + self.limit).await;

        if !self.name.is_empty() {
            let labels = [("target", &*self.name)];
            let is_up = f64::from(u8::from(outcome.is_ok()));
            let mut page = ExpositionWriter::new(exposition);
            page.gauge("up", "Whether the login succeeded.", &labels, is_up);
            let name = "scrape_duration_seconds";
            let help = "Duration of all queries, in seconds.";
            page.gauge(name, help, &labels, started_at.elapsed().as_secs_f64());
        }

        let server = &self.server;
        let error = outcome.as_ref().err();
        self.error_log.failed(&format!("{server:?}"), error);
        let ((), results) = outcome.map_err(|source| ScrapeError {
            server: format!("{server:?}"),
            source,
        })?;

        for QueryResult {
            part, name, result, ..
        } in results
        {
            let name = format!("{server:?} ({name})");
            match result {
                Ok(rows) => {
                    let written = self.queries.0[part].write(&rows, exposition);
                    self.error_log.failed(&name, written.as_ref().err());
                }
                Err(error) => self.error_log.failed(&name, Some(&error)),
            }
        }
        Ok(())
    }
}
