//! Errors of the Kafka clients.

use crate::ErrorCode;

/// An error of a function that the caller supplies, such as a token provider.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// An error of a broker or of librdkafka.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct KafkaError {
    /// The kind of error.
    pub code: ErrorCode,
    message: String,
}

impl KafkaError {
    /// Creates an error whose message is complete without the code.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// Whether a broker could not be reached or did not respond in time.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self.code,
            ErrorCode::AllBrokersDown
                | ErrorCode::BrokerTransportFailure
                | ErrorCode::MessageTimedOut
                | ErrorCode::OperationTimedOut
                | ErrorCode::Resolve
                | ErrorCode::SSL
        )
    }
}

impl From<rdkafka::error::KafkaError> for KafkaError {
    fn from(error: rdkafka::error::KafkaError) -> Self {
        let code = error.rdkafka_error_code().unwrap_or(ErrorCode::Fail);
        match error {
            // The full message includes the value, which can be a secret.
            rdkafka::error::KafkaError::ClientConfig(_, reason, ..) => Self::new(code, reason),
            error => Self::new(code, error.to_string()),
        }
    }
}
