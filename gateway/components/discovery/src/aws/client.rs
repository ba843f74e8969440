//! The region, credentials and API client shared by the AWS discovery components.

use std::{env, sync::Arc, time::Duration};

use cloud::sigv4::{AwsEndpoint, CredentialScope, Sigv4, Sigv4Signer, endpoint};
use engine::graph::ComponentError;
use parking_lot::Mutex;
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments},
};
use syntax::Secret;

use super::session::{AwsService, AwsSession};

/// The AWS account and region to discover instances in.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct AwsAccount {
    /// AWS access key ID. Without it and `secret_key`, credentials come from the environment, a
    /// profile, or the role of the pod, task or instance.
    #[attr(default)]
    pub access_key: String,
    /// Custom API endpoint URL.
    #[attr(default)]
    pub endpoint: String,
    /// External ID to send when assuming `role_arn`.
    #[attr(default)]
    pub external_id: String,
    /// Port to use in target addresses.
    #[attr(default = 80)]
    pub port: u16,
    /// Named profile in the shared AWS configuration files. Defaults to `AWS_PROFILE`.
    #[attr(default)]
    pub profile: String,
    /// How often to refresh the targets.
    #[attr(default = "60s")]
    pub refresh_interval: Duration,
    /// AWS region. Defaults to `AWS_REGION`, `AWS_DEFAULT_REGION`, the profile's region or the
    /// instance's region, in this order.
    #[attr(default)]
    pub region: String,
    /// ARN of a role to assume.
    #[attr(default)]
    pub role_arn: String,
    /// AWS secret access key.
    #[attr]
    pub secret_key: Option<Secret>,
    #[squash]
    pub client: HttpClientArguments,
}

impl AwsAccount {
    /// # Errors
    /// Fails if an argument is invalid.
    pub fn check(&self) -> Result<(), ArgumentError> {
        if self.refresh_interval.is_zero() {
            return Err(ArgumentError::new(
                "refresh_interval",
                "must be greater than 0",
            ));
        }
        if self.endpoint.is_empty() {
            return Ok(());
        }
        let parsed = self.client.at(&self.endpoint);
        parsed
            .map(drop)
            .map_err(|why| ArgumentError::new("endpoint", why))
    }

    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let signed = "has no effect: AWS requests are authenticated with SigV4";
        let credentials = self.client.credentials().map(|name| (name, signed));
        let name = !self.access_key.is_empty();
        let key = self.key().is_some();
        let half = match (name, key) {
            (true, false) => Some(("access_key", "has no effect without secret_key")),
            (false, true) => Some(("secret_key", "has no effect without access_key")),
            _ => None,
        };
        let no_role = self.role_arn.is_empty() && !self.external_id.is_empty();
        let no_role = no_role.then_some(("external_id", "has no effect without role_arn"));
        credentials.chain(half).chain(no_role).collect()
    }

    fn key(&self) -> Option<&Secret> {
        let key = self.secret_key.as_ref();
        key.filter(|key| !key.expose().is_empty())
    }
}

/// A client for one AWS service.
#[derive(Debug)]
pub(crate) struct AwsClient {
    pub(crate) account: AwsAccount,
    service: AwsService,
    /// Maximum number of requests in flight.
    pub(crate) concurrency: u16,
    client: HttpClient,
    session: Mutex<Option<Arc<AwsSession>>>,
}

impl AwsClient {
    /// Creates a client without resolving credentials.
    pub(crate) fn new(account: AwsAccount, service: AwsService) -> Result<Self, ComponentError> {
        Ok(Self {
            client: HttpClient::new(&account.client.without_credentials())?,
            account,
            service,
            concurrency: 1,
            session: Mutex::default(),
        })
    }

    /// Returns the cached session, or opens a new one.
    pub(crate) async fn session(&self) -> Result<Arc<AwsSession>, ComponentError> {
        let cached = self.session.lock().clone();
        if let Some(session) = cached {
            return Ok(session);
        }
        let session = Arc::new(self.open().await?);
        *self.session.lock() = Some(session.clone());
        Ok(session)
    }

    /// Discards the session after a failure, in case the credentials have changed.
    pub(crate) fn forget(&self) {
        *self.session.lock() = None;
    }

    async fn open(&self) -> Result<AwsSession, ComponentError> {
        let variable = |name: &str| env::var(name).ok();
        let account = &self.account;
        let (name, key) = match account.key() {
            Some(key) if !account.access_key.is_empty() => (&*account.access_key, Some(key)),
            _ => ("", None),
        };
        let block = Sigv4 {
            access_key: name.to_owned(),
            external_id: account.external_id.clone(),
            profile: account.profile.clone(),
            region: account.region.clone(),
            role_arn: account.role_arn.clone(),
            secret_key: key.cloned(),
            ..Sigv4::default()
        };
        let signer = Sigv4Signer::anywhere(&block, variable)?;
        let region = signer.find_region().await?;
        self.connect(self.service, &account.endpoint, Arc::new(signer), region)
    }

    /// Opens a session with another service, to which the `endpoint` argument does not apply.
    pub(crate) fn sibling(
        &self,
        session: &AwsSession,
        service: AwsService,
    ) -> Result<AwsSession, ComponentError> {
        self.connect(
            service,
            "",
            session.endpoint.signer.clone(),
            session.region().to_owned(),
        )
    }

    fn connect(
        &self,
        service: AwsService,
        url: &str,
        signer: Arc<Sigv4Signer>,
        region: String,
    ) -> Result<AwsSession, ComponentError> {
        let url = match url {
            "" => endpoint(
                (&service.host.to_uppercase(), service.host),
                &region,
                |name| env::var(name).ok(),
            ),
            url => url.to_owned(),
        };
        let (url, _) = self
            .account
            .client
            .at(&format!("{}/", url.trim_end_matches('/')))?;

        let endpoint = AwsEndpoint {
            client: self.client.clone(),
            signer,
            scope: CredentialScope {
                region,
                service: service.host.to_owned(),
            },
            url,
            // The refresh has a timeout.
            timeout: Duration::MAX,
        };
        Ok(AwsSession::new(endpoint, service, self.concurrency))
    }
}

#[cfg(test)]
mod tests {
    use support::testing::{decode, mock_server};

    use super::*;

    /// Returns the status of one request to a server with these responses.
    async fn final_status(responses: &[(u16, &str)]) -> u16 {
        let responses = responses
            .iter()
            .map(|(status, body)| (*status, (*body).to_owned()));
        let address = mock_server(responses.collect()).await;
        let account = decode(&format!(
            "region = \"r\"\naccess_key = \"a\"\nsecret_key = \"b\"\nendpoint = \"http://{address}\""
        ));
        let aws = AwsClient::new(account.unwrap(), crate::ec2::EC2).unwrap();
        let session = aws.session().await.unwrap();
        let response = session.endpoint.post_form(String::new());
        response.await.unwrap().status().as_u16()
    }

    #[tokio::test]
    async fn only_throttling_and_server_errors_are_retried() {
        let ok = (200, "");
        let unavailable = (503, "RequestLimitExceeded");
        let throttled = (400, r#"{"__type": "ThrottlingException"}"#);
        assert_eq!(final_status(&[unavailable, throttled, ok]).await, 200);
        assert_eq!(
            final_status(&[(403, "UnauthorizedOperation"), ok]).await,
            403
        );
    }
}
