//! What goes wrong with a cluster.

use std::fmt;

use kafka_protocol::ResponseError;

/// Why there is no answer, or what the answer says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// There is no connection: nothing was sent.
    Unreachable(String),
    /// A connection broke, or what came over it is not understood.
    Broken(String),
    /// What is there cannot be read or written, also not later.
    Unreadable(String),
    /// A broker refuses who we say we are.
    Unauthenticated(String),
    /// A broker answers with an error.
    Answer(ResponseError),
}

impl Error {
    /// What an answer's code means; 0 is none.
    ///
    /// # Errors
    /// If it is one.
    pub(crate) fn check(code: i16) -> Result<(), Self> {
        match ResponseError::try_from_code(code) {
            None => Ok(()),
            Some(error) => Err(Self::Answer(error)),
        }
    }

    /// Whether it is what a broker answers.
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
            Self::Answer(answer) => write!(formatter, "Kafka answers {answer}"),
        }
    }
}

impl std::error::Error for Error {}
