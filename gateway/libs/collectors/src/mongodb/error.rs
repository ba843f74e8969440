//! Errors of the MongoDB client.

use std::io;

use hickory_resolver::net::NetError;
use mongodb::error::ErrorKind;

use crate::dial::{DialError, LIMIT};

/// Connecting to a server or running a command failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum MongoError {
    #[error("no servers to connect to")]
    NoServers,
    #[error("unsupported server version: MongoDB 3.6 or later is required")]
    UnsupportedVersion,
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("DNS lookup failed: {0}")]
    Lookup(Box<NetError>),
    #[error("the SRV record names {0}, which is outside the domain of the host in the URI")]
    ForeignServer(String),
    #[error("timed out after {LIMIT:?}")]
    Timeout,
    #[error("the scrape deadline has passed")]
    Deadline,
    #[error("connection failed: {0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Driver(Box<ErrorKind>),
    /// The server returned an error. `code_name` is empty if it named none.
    #[error("{}", with_code_name(message, code_name))]
    Command { code_name: String, message: String },
    #[error(
        "unsupported authMechanism {0}: use SCRAM-SHA-256, SCRAM-SHA-1, \
                 MONGODB-X509 or PLAIN"
    )]
    UnsupportedMechanism(String),
    /// An error in one database or collection.
    #[error("{name}: {source}")]
    Namespace { name: String, source: Box<Self> },
    /// An error while connecting to one server.
    #[error("{}", with_address(address, source))]
    Server { address: String, source: Box<Self> },
}

impl From<NetError> for MongoError {
    fn from(error: NetError) -> Self {
        Self::Lookup(Box::new(error))
    }
}

impl From<mongodb::error::Error> for MongoError {
    /// Keeps only the kind, because the whole error prints the raw response.
    fn from(error: mongodb::error::Error) -> Self {
        match *error.kind {
            ErrorKind::Command(error) => Self::Command {
                code_name: error.code_name,
                message: error.message,
            },
            kind => Self::Driver(Box::new(kind)),
        }
    }
}

/// Prefixes a message with the server's address, unless it already names it.
fn with_address(address: &str, error: &MongoError) -> String {
    let message = error.to_string();
    if message.contains(address) {
        message
    } else {
        format!("{address}: {message}")
    }
}

fn with_code_name(message: &str, code_name: &str) -> String {
    match code_name {
        "" => message.to_owned(),
        name => format!("{message} ({name})"),
    }
}
