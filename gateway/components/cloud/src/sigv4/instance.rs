//! The role and region of an EC2 instance.

use std::time::{Duration, SystemTime};

use aws_credential_types::{
    Credentials,
    provider::{ProvideCredentials, error::CredentialsError, future},
};
use aws_smithy_runtime_api::box_error::BoxError;
use http::StatusCode;
use serde_json::Value;

use super::{connector::LOCAL_TIMEOUT, container::parse_credentials, error::AwsError};
use crate::{
    api_request::token_client,
    ec2_metadata::{Ec2MetadataClient, Ec2MetadataError, Ec2MetadataSettings},
};

const ROLES_PATH: &str = "meta-data/iam/security-credentials/";

/// While AWS cannot renew an instance's credentials, it keeps accepting the expired ones. The SDKs
/// then use them for about this long before they check again.
const EXPIRY_EXTENSION: Duration = Duration::from_secs(600);

#[derive(Clone, Debug)]
pub(super) struct InstanceProvider(pub(super) Ec2MetadataSettings);

impl InstanceProvider {
    async fn open(&self) -> Result<Ec2MetadataClient, AwsError> {
        let client = token_client(false)?;
        Ok(Ec2MetadataClient::open(client, self.0.clone(), LOCAL_TIMEOUT).await?)
    }

    pub(super) async fn fetch_region(&self) -> Result<String, AwsError> {
        let session = self.open().await?;
        let document = session.get("dynamic/instance-identity/document").await?;
        let document: Value = serde_json::from_str(&document).unwrap_or_default();
        let region = document["region"].as_str().filter(|name| !name.is_empty());
        region.map(str::to_owned).ok_or(AwsError::MissingRegion)
    }

    async fn fetch_credentials(&self) -> Result<Credentials, BoxError> {
        let session = self.open().await?;
        let roles = match session.get(ROLES_PATH).await {
            Err(Ec2MetadataError::Status {
                status: StatusCode::NOT_FOUND,
                ..
            }) => String::new(),
            roles => roles?,
        };
        let role = roles
            .lines()
            .next()
            .ok_or("the EC2 instance has no IAM role")?;
        let body = session.get(&format!("{ROLES_PATH}{role}")).await?;

        let response: Value = serde_json::from_str(&body)?;
        if let Some(code) = response["Code"].as_str().filter(|code| *code != "Success") {
            let message = response["Message"].as_str().unwrap_or_default();
            return Err(
                format!("the instance cannot use its role {role}: {code}: {message}").into(),
            );
        }

        let mut credentials = parse_credentials(body.as_bytes(), "instance")?;
        let now = SystemTime::now();
        if credentials.expiry().is_some_and(|expiry| expiry <= now) {
            tracing::warn!(
                "the instance metadata service returned expired credentials; using them"
            );
            *credentials.expiry_mut() = Some(now + EXPIRY_EXTENSION);
        }
        Ok(credentials)
    }
}

impl ProvideCredentials for InstanceProvider {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(async {
            self.fetch_credentials()
                .await
                .map_err(CredentialsError::provider_error)
        })
    }
}
