//! Errors that all SQL databases share.

use crate::BoxError;

/// A connection to a database could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// MySQL or PostgreSQL did not accept the login before the deadline.
    #[error("timed out while connecting")]
    Timeout,
    /// SQL Server or Oracle did not accept the login before the deadline.
    #[error("login timed out")]
    LoginTimeout,
    /// The server is unreachable or rejected the login.
    #[error(transparent)]
    Failed(BoxError),
}

impl ConnectError {
    pub(crate) fn failed(source: impl Into<BoxError>) -> Self {
        Self::Failed(source.into())
    }
}

/// The reason a query failed.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// No connection could be opened.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The query timed out.
    #[error("query timed out")]
    Timeout,
    /// The connection was lost.
    #[error("{0}")]
    Connection(String),
    /// The server rejected the query.
    #[error("{0}")]
    Rejected(String),
    /// The server lacks the queried table or feature.
    #[error("the query is not supported by this server")]
    Unsupported,
}
