//! The region, credentials and API client shared by the AWS discovery components.

use std::{
    env,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use common::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments},
    sigv4::{CredentialScope, Sigv4, Sigv4Signer, endpoint},
};
use engine::{discovery::SOURCE_BYTES_MAX, graph::ComponentError};
use http::{HeaderMap, HeaderValue, Request, Response, Uri, header};
use syntax::Secret;

/// Maximum number of attempts per request. Matches the SDKs' standard retry mode.
const ATTEMPTS: u32 = 3;

/// Maximum delay before the first retry. It doubles for each further one.
const FIRST_BACKOFF: Duration = Duration::from_secs(1);

/// Parts of the error codes with which AWS reports throttling, often with status 400.
const THROTTLING_CODES: [&str; 3] = ["Throttl", "RequestLimitExceeded", "TooManyRequests"];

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
        let place = self.client.at(&self.endpoint);
        place
            .map(drop)
            .map_err(|why| ArgumentError::new("endpoint", why))
    }

    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let signed = "has no effect: AWS requests are authenticated with SigV4";
        let credentials = self.client.credentials().map(|name| (name, signed));
        let (name, key) = (!self.access_key.is_empty(), self.key().is_some());
        let half = match (name, key) {
            (true, false) => Some(("access_key", "has no effect without secret_key")),
            (false, true) => Some(("secret_key", "has no effect without access_key")),
            _ => None,
        };
        credentials.chain(half).collect()
    }

    fn key(&self) -> Option<&Secret> {
        let key = self.secret_key.as_ref();
        key.filter(|key| !key.expose().is_empty())
    }
}

/// An AWS service that lists instances.
#[derive(Clone, Copy, Debug)]
pub(super) struct AwsService {
    /// Its name in environment variables.
    pub(super) name: &'static str,
    /// Its host name prefix and signing name.
    pub(super) host: &'static str,
}

/// A client for one AWS service.
#[derive(Debug)]
pub(super) struct AwsClient {
    pub(super) account: AwsAccount,
    service: AwsService,
    client: HttpClient,
    session: Mutex<Option<Arc<AwsSession>>>,
}

/// The resolved endpoint and signer.
#[derive(Debug)]
pub(super) struct AwsSession {
    signer: Sigv4Signer,
    scope: CredentialScope,
    url: Uri,
}

impl AwsSession {
    pub(super) fn region(&self) -> &str {
        &self.scope.region
    }
}

impl AwsClient {
    /// Creates a client without resolving credentials.
    pub(super) fn new(account: AwsAccount, service: AwsService) -> Result<Self, ComponentError> {
        Ok(Self {
            client: HttpClient::new(&account.client.without_credentials())?,
            account,
            service,
            session: Mutex::default(),
        })
    }

    /// Returns the cached session, or opens a new one.
    pub(super) async fn session(&self) -> Result<Arc<AwsSession>, ComponentError> {
        let kept = self.lock().clone();
        if let Some(session) = kept {
            return Ok(session);
        }
        let session = Arc::new(self.open().await?);
        *self.lock() = Some(session.clone());
        Ok(session)
    }

    /// Discards the session after a failure, in case the credentials have changed.
    pub(super) fn forget(&self) {
        *self.lock() = None;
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
            profile: account.profile.clone(),
            region: account.region.clone(),
            role_arn: account.role_arn.clone(),
            secret_key: key.cloned(),
            ..Sigv4::default()
        };
        let signer = Sigv4Signer::anywhere(&block, variable)?;
        let region = signer.find_region().await?;
        let AwsService { name, host } = self.service;
        let url = match account.endpoint.as_str() {
            "" => endpoint((name, host), &region, variable),
            url => url.to_owned(),
        };
        let url = format!("{}/", url.trim_end_matches('/'));
        let (url, _) = account.client.at(&url)?;
        Ok(AwsSession {
            signer,
            url,
            scope: CredentialScope {
                region,
                service: host.to_owned(),
            },
        })
    }

    /// Sends a signed POST request with the given content type and headers. Like the AWS SDKs, it
    /// retries throttling, server errors and connection failures with jittered backoff.
    pub(super) async fn send_signed(
        &self,
        session: &AwsSession,
        headers: (&'static str, HeaderMap),
        question: String,
    ) -> Result<Response<Bytes>, ComponentError> {
        let mut backoff = FIRST_BACKOFF;
        for _ in 1..ATTEMPTS {
            match self.send(session, headers.clone(), question.clone()).await {
                Ok(response) if !is_retryable(&response) => return Ok(response),
                _ => tokio::time::sleep(backoff.mul_f64(rand::random())).await,
            }
            backoff *= 2;
        }
        self.send(session, headers, question).await
    }

    async fn send(
        &self,
        session: &AwsSession,
        (kind, mut headers): (&'static str, HeaderMap),
        question: String,
    ) -> Result<Response<Bytes>, ComponentError> {
        let AwsSession { signer, scope, url } = session;
        let question = Bytes::from(question);
        let signed = signer.sign_for(scope, url, &question, SystemTime::now());
        let signed = signed.await?;
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
        let mut request = Request::new(question);
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = url.clone();
        *request.headers_mut() = headers;
        let answer = self
            .client
            .deliver(request, &signed, Duration::MAX, SOURCE_BYTES_MAX);
        Ok(answer.await?)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<Arc<AwsSession>>> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_retryable(response: &Response<Bytes>) -> bool {
    match response.status().as_u16() {
        429 | 500 | 502..=504 => true,
        400 | 403 => {
            let body = String::from_utf8_lossy(response.body());
            THROTTLING_CODES.iter().any(|code| body.contains(code))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use common::testing::{decode, mock_server};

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
        let service = AwsService {
            name: "EC2",
            host: "ec2",
        };
        let aws = AwsClient::new(account.unwrap(), service).unwrap();
        let session = aws.session().await.unwrap();
        let response = aws.send_signed(&session, ("text/plain", HeaderMap::new()), String::new());
        response.await.unwrap().status().as_u16()
    }

    #[tokio::test]
    async fn only_throttling_and_server_errors_are_retried_three_times() {
        let (ok, unavailable) = ((200, ""), (503, "RequestLimitExceeded"));
        let throttled = (400, r#"{"__type": "ThrottlingException"}"#);
        assert_eq!(final_status(&[unavailable, throttled, ok]).await, 200);
        assert_eq!(
            final_status(&[unavailable, unavailable, unavailable, ok]).await,
            503
        );
        assert_eq!(
            final_status(&[(403, "UnauthorizedOperation"), ok]).await,
            403
        );
    }
}
