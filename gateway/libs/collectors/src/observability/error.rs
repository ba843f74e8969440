//! Errors of the database observability collectors.

use crate::sql::{ConnectError, QueryError};

/// A collector failed, or the server could not be identified.
#[derive(Debug, thiserror::Error)]
pub enum ObserveError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error("the {0} query returned no rows")]
    NoRows(&'static str),
    #[error("query samples require PostgreSQL {since} or later")]
    SamplesUnsupported { since: u32 },
    #[error("failed to describe {count} tables; the first error is {first}")]
    Describe {
        count: usize,
        #[source]
        first: Box<Self>,
    },
    /// An error in one check, database or table.
    #[error("{name}: {source}")]
    Within { name: String, source: Box<Self> },
    /// The errors of independent parts of a collector.
    #[error("{}", crate::join_errors(.0))]
    Several(Vec<Self>),
}

impl ObserveError {
    pub(super) fn within(name: &str, source: impl Into<Self>) -> Self {
        Self::Within {
            name: name.to_owned(),
            source: Box::new(source.into()),
        }
    }
}
