//! Errors of the MongoDB client.

use std::{io, num::TryFromIntError};

use crate::{
    BoxError,
    dial::{DialError, LIMIT},
};

/// Connecting to a server or running a command failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum MongoError {
    #[error("failed to create a DNS resolver: {0}")]
    Resolver(#[source] BoxError),
    #[error("SRV lookup for {host} failed: {source}")]
    SrvLookup { host: String, source: BoxError },
    #[error("SRV lookup for {0} returned no servers in the same domain")]
    SrvEmpty(String),
    #[error("no servers to connect to")]
    NoServers,
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("timed out after {LIMIT:?}")]
    Timeout,
    #[error("the scrape deadline has passed")]
    Deadline,
    #[error("connection failed: {0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    RequestTooLarge(TryFromIntError),
    #[error("the server does not use the MongoDB wire protocol")]
    Protocol,
    #[error("invalid BSON in the response")]
    Bson,
    /// The server returned an error. `code_name` is empty if it named none.
    #[error("{}", with_code_name(message, code_name))]
    Command { code_name: String, message: String },
    #[error(
        "unsupported authMechanism {0}: use SCRAM-SHA-256, SCRAM-SHA-1, \
                 MONGODB-X509 or PLAIN"
    )]
    UnsupportedMechanism(String),
    #[error("the password contains characters that SCRAM does not allow")]
    ScramPassword,
    #[error("invalid SCRAM challenge")]
    ScramChallenge,
    #[error("invalid SCRAM server signature")]
    ScramSignature,
    #[error("the server did not complete authentication")]
    AuthenticationIncomplete,
    /// An error in one database or collection.
    #[error("{name}: {source}")]
    Namespace { name: String, source: Box<Self> },
    /// An error while connecting to one server.
    #[error("{}", with_address(address, source))]
    Server { address: String, source: Box<Self> },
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
