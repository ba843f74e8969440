//! Sends signed requests to an AWS API.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use engine::{boxed, graph::ComponentError};
use http::{HeaderMap, Request, Response, StatusCode, Uri};
use serde_json::Value;
use support::blocks::http_client::HttpClient;

use super::{CredentialScope, Sigv4Error, Sigv4Signer};
use crate::api_request;

/// An error response from AWS.
#[derive(Debug, thiserror::Error)]
#[error("{service} returned {status} for {action}: {code} {message}")]
pub struct AwsStatusError {
    /// The name of the service.
    pub service: &'static str,
    /// The API action that failed.
    pub action: &'static str,
    /// The HTTP status.
    pub status: StatusCode,
    /// The error code, such as `AccessDeniedException`.
    pub code: String,
    /// The description of the error.
    pub message: String,
}

impl AwsStatusError {
    /// Reads the error response of a JSON API.
    pub fn from_json(
        service: &'static str,
        action: &'static str,
        response: &Response<Bytes>,
    ) -> Self {
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let field = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
        Self {
            service,
            action,
            status: response.status(),
            code: field("__type"),
            // Both spellings occur.
            message: ["message", "Message"].map(field).concat(),
        }
    }
}

/// One service in one region.
#[derive(Debug)]
pub struct AwsEndpoint {
    /// A client that adds no credentials.
    pub client: HttpClient,
    /// The source of credentials.
    pub signer: Arc<Sigv4Signer>,
    /// The region and the service's signing name.
    pub scope: CredentialScope,
    /// The base URL.
    pub url: Uri,
    /// Timeout of one attempt.
    pub timeout: Duration,
}

impl AwsEndpoint {
    /// Calls the action `target` of a JSON API.
    ///
    /// # Errors
    /// Fails if there are no credentials or no response.
    #[boxed]
    pub async fn post_json(
        &self,
        target: &str,
        body: &Value,
    ) -> Result<Response<Bytes>, ComponentError> {
        let headers = [
            ("content-type", "application/x-amz-json-1.1"),
            ("x-amz-target", target),
        ];
        self.send("POST", &self.url, &headers, body.to_string().into())
            .await
    }

    /// Calls an action of a query API.
    ///
    /// # Errors
    /// Fails if there are no credentials or no response.
    #[boxed]
    pub async fn post_form(&self, form: String) -> Result<Response<Bytes>, ComponentError> {
        let headers = [(
            "content-type",
            "application/x-www-form-urlencoded; charset=utf-8",
        )];
        self.send("POST", &self.url, &headers, form.into()).await
    }

    /// Reads a resource of a REST API.
    ///
    /// # Errors
    /// Fails if there are no credentials or no response.
    #[boxed]
    pub async fn get(&self, url: &Uri) -> Result<Response<Bytes>, ComponentError> {
        self.send("GET", url, &[], Bytes::new()).await
    }

    /// Sends a request whose signature also covers `headers`.
    ///
    /// # Errors
    /// Fails if there are no credentials or no response.
    pub async fn send(
        &self,
        method: &str,
        url: &Uri,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Response<Bytes>, ComponentError> {
        let mut request = Request::builder().method(method).uri(url.clone());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(body.clone())?;
        let sign = || self.sign(method, url, headers, &body);
        api_request::send(&self.client, request, self.timeout, sign).await
    }

    async fn sign(
        &self,
        method: &str,
        url: &Uri,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<HeaderMap, ComponentError> {
        let now = SystemTime::now();
        let credentials = Box::pin(self.signer.credentials(now)).await?;
        self.scope
            .sign_with_headers(&credentials, (method, url, body), headers, now)
            .map_err(|error| Sigv4Error::Signature(Box::new(error)).into())
    }
}
