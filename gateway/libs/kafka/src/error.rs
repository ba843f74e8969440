//! Errors of the Kafka client.

use std::fmt;

use kafka_protocol::ResponseError;

/// A failed request or an error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// Connecting failed, so nothing was sent.
    Unreachable(String),
    /// The connection failed, or the response could not be decoded.
    Broken(String),
    /// A permanent failure to read or write the data.
    Unreadable(String),
    /// Authentication failed.
    Unauthenticated(String),
    /// The broker returned an error code.
    Answer(ResponseError),
}

impl Error {
    /// Converts a response's error code.
    ///
    /// # Errors
    /// If the code is not 0.
    pub(crate) fn check(code: i16) -> Result<(), Self> {
        match ResponseError::try_from_code(code) {
            None => Ok(()),
            Some(error) => Err(Self::Answer(error)),
        }
    }

    /// Whether this is the given broker error.
    pub fn is(&self, answer: ResponseError) -> bool {
        *self == Self::Answer(answer)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(why)
            | Self::Broken(why)
            | Self::Unreadable(why)
            | Self::Unauthenticated(why) => formatter.write_str(why),
            Self::Answer(answer) => write!(formatter, "Kafka returned {answer}"),
        }
    }
}

impl std::error::Error for Error {}
