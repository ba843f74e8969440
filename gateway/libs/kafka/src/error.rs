//! Errors of the Kafka client.

use kafka_protocol::ResponseError;

/// An error of a function that the caller supplies, such as a dialer, or of the message codec.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A failed request or an error response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KafkaError {
    /// Connecting failed, so nothing was sent.
    #[error("{0}")]
    Unreachable(String),
    /// The connection failed, or the response could not be decoded.
    #[error("{0}")]
    Broken(String),
    /// A permanent failure to read or write the data.
    #[error("{0}")]
    Unreadable(String),
    /// Authentication failed.
    #[error("{0}")]
    Unauthenticated(String),
    /// The broker returned an error code.
    #[error("Kafka returned {0}")]
    Answer(#[source] ResponseError),
}

impl KafkaError {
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
