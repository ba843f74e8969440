//! Errors in getting AWS credentials and signing requests.

use std::{error::Error, iter, time::Duration};

use aws_config::profile::ProfileFileLoadError;
use support::blocks::http_client::HttpClientError;

use crate::ec2_metadata::Ec2MetadataError;

/// A signer cannot be created, or a request cannot be signed.
#[derive(Debug, thiserror::Error)]
pub enum Sigv4Error {
    /// No region is configured.
    #[error("AWS region is unknown: set region, or AWS_REGION in the environment")]
    MissingRegion,
    /// No region is configured, and the instance metadata service returned none.
    #[error(
        "AWS region is unknown: set region, or AWS_REGION in the environment; failed to get the \
         region from instance metadata: {0}"
    )]
    RegionLookup(Box<AwsError>),
    /// The credential settings are invalid.
    #[error("invalid AWS credential settings: {0}")]
    Settings(Box<AwsError>),
    /// The credential source failed.
    #[error("failed to get AWS credentials: {0}")]
    Credentials(Box<AwsError>),
    /// The signature cannot be computed.
    #[error("sigv4: {0}")]
    Signature(Box<AwsError>),
}

/// The cause of a [`Sigv4Error`].
#[derive(Debug, thiserror::Error)]
pub enum AwsError {
    #[error("there is no profile {0:?} in the shared AWS files")]
    MissingProfile(String),
    #[error("invalid shared AWS files: {}", with_causes(.0))]
    ProfileFiles(#[from] ProfileFileLoadError),
    #[error("AWS_WEB_IDENTITY_TOKEN_FILE is set, but AWS_ROLE_ARN is not")]
    MissingRole,
    #[error(
        "set access_key and secret_key, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the \
         environment; instance metadata is disabled by AWS_EC2_METADATA_DISABLED"
    )]
    NoSource,
    #[error(transparent)]
    Metadata(#[from] Ec2MetadataError),
    #[error("the instance identity document has no region")]
    MissingRegion,
    #[error("failed to assume the role {arn}: {source}")]
    AssumeRole { arn: String, source: Box<Self> },
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    #[error("a credential is not a valid HTTP header value")]
    InvalidHeader,
    #[error(transparent)]
    HttpClient(#[from] HttpClientError),
    #[error("{}", with_causes(&**.0))]
    Sdk(Box<dyn Error + Send + Sync>),
}

impl AwsError {
    pub(super) fn sdk(error: impl Error + Send + Sync + 'static) -> Self {
        Self::Sdk(Box::new(error))
    }
}

/// The SDK's outer errors are generic, and only their sources name the cause.
fn with_causes(error: &(dyn Error + 'static)) -> String {
    let chain = iter::successors(Some(error), |&error| error.source());
    let mut messages: Vec<_> = chain.map(ToString::to_string).collect();
    messages.dedup();
    messages.join(": ")
}
