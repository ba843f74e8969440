//! AWS Signature Version 4 signing. Credentials are looked up in the same order as in the AWS SDKs.

mod api;
mod connector;
mod container;
mod error;
mod instance;
mod profile;
mod signature;
mod source;

use std::time::SystemTime;

use aws_credential_types::Credentials;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use engine::boxed;
use http::{HeaderMap, Uri};
use support::ArgumentError;
use syntax::Secret;

pub use api::{AwsEndpoint, AwsStatusError};
pub use error::{AwsError, Sigv4Error};
pub use signature::CredentialScope;
use source::CredentialSource;

use crate::credential_cache::CredentialCache;

/// Signs requests with AWS Signature Version 4. Without `access_key` and `secret_key`, credentials
/// come from the environment, a profile, or the role of the pod, ECS task or EC2 instance.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Sigv4 {
    /// AWS access key ID.
    #[attr(default)]
    pub access_key: String,
    /// External ID to send when assuming `role_arn`.
    #[attr(default)]
    pub external_id: String,
    /// Profile in the shared AWS configuration files. Defaults to `AWS_PROFILE`.
    #[attr(default)]
    pub profile: String,
    /// AWS region. Defaults to `AWS_REGION`, `AWS_DEFAULT_REGION` or the profile's region.
    #[attr(default)]
    pub region: String,
    /// ARN of a role to assume.
    #[attr(default)]
    pub role_arn: String,
    /// AWS secret access key.
    #[attr]
    pub secret_key: Option<Secret>,
    /// The AWS service name to sign requests for.
    #[attr(default = "aps")]
    pub service_name: String,
    /// Whether to use a FIPS 140 STS endpoint to assume roles.
    #[attr(default = false)]
    pub use_fips_sts_endpoint: bool,
}

impl Sigv4 {
    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let is_ignored = self.role_arn.is_empty() && !self.external_id.is_empty();
        Vec::from_iter(is_ignored.then_some(("external_id", "has no effect without role_arn")))
    }

    /// Uses the default credentials, and assumes `role_arn` with them unless it is empty.
    pub fn of_role(
        region: &str,
        (role_arn, external_id): (&str, &str),
        use_fips_sts_endpoint: bool,
    ) -> Self {
        Self {
            external_id: external_id.to_owned(),
            region: region.to_owned(),
            role_arn: role_arn.to_owned(),
            use_fips_sts_endpoint,
            ..Self::default()
        }
    }

    fn check(&self) -> Result<(), ArgumentError> {
        if self.access_key.is_empty() == self.own_secret().is_none() {
            Ok(())
        } else {
            Err(ArgumentError::new(
                "access_key",
                "and secret_key must be set together",
            ))
        }
    }

    /// Returns the secret key unless it is empty.
    fn own_secret(&self) -> Option<&Secret> {
        let key = self.secret_key.as_ref();
        key.filter(|key| !key.expose().is_empty())
    }
}

/// Returns a service's endpoint: the `AWS_ENDPOINT_URL*` override, or its regional host.
pub fn endpoint(
    (name, host): (&str, &str),
    region: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> String {
    endpoint_override(name, variable).unwrap_or_else(|| {
        let china = if region.starts_with("cn-") { ".cn" } else { "" };
        format!("https://{host}.{region}.amazonaws.com{china}")
    })
}

/// Returns the endpoint that the environment sets for the service `name`, such as `S3`.
fn endpoint_override(name: &str, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let variable = |name: &str| variable(name).filter(|url| !url.is_empty());
    variable(&format!("AWS_ENDPOINT_URL_{name}")).or_else(|| variable("AWS_ENDPOINT_URL"))
}

/// Signs requests and caches credentials.
pub struct Sigv4Signer {
    source: Box<CredentialSource>,
    scope: CredentialScope,
    cache: CredentialCache<Credentials>,
}

impl std::fmt::Debug for Sigv4Signer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Sigv4Signer({:?})", self.scope)
    }
}

impl Sigv4Signer {
    /// Creates a signer from the block and the environment.
    ///
    /// # Errors
    /// Fails if the region is missing or the credential settings are invalid.
    pub fn new(block: &Sigv4) -> Result<Self, Sigv4Error> {
        Self::with(block, |name| std::env::var(name).ok())
    }

    /// Creates a signer for a service with a static key, or with the default credentials.
    ///
    /// # Errors
    /// Fails if the region is missing or the credential settings are invalid.
    pub fn for_service(
        region: &str,
        service: &str,
        key: Option<(&str, &Secret)>,
    ) -> Result<Self, Sigv4Error> {
        let block = Sigv4 {
            access_key: key.map_or_else(String::new, |(name, _)| name.to_owned()),
            region: region.to_owned(),
            secret_key: key.map(|(_, secret)| secret.clone()),
            service_name: service.to_owned(),
            ..Sigv4::default()
        };
        Self::with(&block, |name| std::env::var(name).ok())
    }

    /// Returns the headers that sign a `GET` of `url`.
    ///
    /// # Errors
    /// Fails if credentials cannot be obtained.
    #[boxed]
    pub async fn sign_get(&self, url: &Uri) -> Result<HeaderMap, Sigv4Error> {
        let now = SystemTime::now();
        let credentials = self.credentials(now).await?;
        self.scope
            .sign(&credentials, ("GET", url, b""), now)
            .map_err(|error| Sigv4Error::Signature(Box::new(error)))
    }

    /// Returns the headers that sign a `PUT` of `body` to `url` with the headers `covered`.
    ///
    /// # Errors
    /// Fails if credentials cannot be obtained.
    #[boxed]
    pub async fn sign_put(
        &self,
        url: &Uri,
        covered: &[(&str, &str)],
        body: &[u8],
    ) -> Result<HeaderMap, Sigv4Error> {
        let now = SystemTime::now();
        let credentials = self.credentials(now).await?;
        self.scope
            .sign_with_headers(&credentials, ("PUT", url, body), covered, now)
            .map_err(|error| Sigv4Error::Signature(Box::new(error)))
    }

    /// The signing region.
    pub fn region(&self) -> &str {
        &self.scope.region
    }

    /// Returns the configured region, falling back to the instance metadata service.
    ///
    /// # Errors
    /// Fails if no region is found.
    #[boxed]
    pub async fn find_region(&self) -> Result<String, Sigv4Error> {
        match self.region() {
            "" => self
                .source
                .instance
                .fetch_region()
                .await
                .map_err(|error| Sigv4Error::RegionLookup(Box::new(error))),
            region => Ok(region.to_owned()),
        }
    }

    /// Returns an identity token: a presigned URL that the recipient can call to verify the caller.
    ///
    /// # Errors
    /// Fails if credentials cannot be obtained.
    #[boxed]
    pub async fn token(&self, url: &Uri) -> Result<String, Sigv4Error> {
        let now = SystemTime::now();
        let credentials = self.credentials(now).await?;
        let signed = self
            .scope
            .presign(&credentials, url, now)
            .map_err(|error| Sigv4Error::Signature(Box::new(error)))?;
        Ok(URL_SAFE_NO_PAD.encode(format!("{signed}&User-Agent=corten")))
    }

    fn with(block: &Sigv4, variable: impl Fn(&str) -> Option<String>) -> Result<Self, Sigv4Error> {
        let signer = Self::anywhere(block, variable)?;
        if signer.scope.region.is_empty() {
            Err(Sigv4Error::MissingRegion)
        } else {
            Ok(signer)
        }
    }

    /// Creates a signer that may have no region. `variable` looks up the environment variables that
    /// select the credential source. The source itself reads the process's environment.
    ///
    /// # Errors
    /// Fails if the credential settings are invalid.
    pub fn anywhere(
        block: &Sigv4,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, Sigv4Error> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let source = CredentialSource::new(block, &variable)
            .map_err(|error| Sigv4Error::Settings(Box::new(error)))?;
        Ok(Self {
            scope: CredentialScope {
                region: source.region.clone(),
                service: block.service_name.clone(),
            },
            source: Box::new(source),
            cache: CredentialCache::default(),
        })
    }

    /// Returns the headers that sign a `POST` of `body` to `url` at `now`. The signature covers the
    /// `X-Amz-*` entries of `headers`.
    ///
    /// # Errors
    /// Fails if credentials cannot be obtained.
    #[boxed]
    pub async fn sign(
        &self,
        url: &Uri,
        headers: &HeaderMap,
        body: &[u8],
        now: SystemTime,
    ) -> Result<HeaderMap, Sigv4Error> {
        self.sign_for(&self.scope, url, headers, body, now).await
    }

    /// Like [`Self::sign`], for another region and service.
    ///
    /// # Errors
    /// Fails if credentials cannot be obtained.
    #[boxed]
    pub async fn sign_for(
        &self,
        scope: &CredentialScope,
        url: &Uri,
        headers: &HeaderMap,
        body: &[u8],
        now: SystemTime,
    ) -> Result<HeaderMap, Sigv4Error> {
        let credentials = self.credentials(now).await?;
        let covered = signature::amazon_headers(headers);
        scope
            .sign_with_headers(&credentials, ("POST", url, body), &covered, now)
            .map_err(|error| Sigv4Error::Signature(Box::new(error)))
    }

    async fn credentials(&self, now: SystemTime) -> Result<Credentials, Sigv4Error> {
        let fetch = async {
            let credentials = self.source.fetch().await?;
            let expiry = credentials.expiry();
            Ok::<_, AwsError>((credentials, expiry))
        };
        let credentials = self.cache.get(now, fetch).await;
        credentials.map_err(|error| Sigv4Error::Credentials(Box::new(error)))
    }
}

#[cfg(test)]
mod tests;
