//! Signs and sends requests to AWS.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use collectors::cloudwatch::{AssumedRole, AwsApi, AwsRequest, AwsTransport};
use common::{
    blocks::http_client::HttpClientArguments,
    sigv4::{CredentialScope, Sigv4, Sigv4Signer, endpoint},
};
use engine::{
    graph::ComponentError,
    net::client::{PooledClient, USER_AGENT},
};
use http::{HeaderName, HeaderValue, Request, Response, Uri, header};
use http_body_util::Full;

/// Timeout for each request.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Header that names the API operation.
const TARGET: HeaderName = HeaderName::from_static("x-amz-target");

/// The HTTP client, endpoints, and a signer for each role.
struct SignedAwsTransport {
    client: PooledClient,
    signers: BTreeMap<AssumedRole, Sigv4Signer>,
    endpoints: AwsEndpoints,
}

/// Selects AWS endpoints.
#[derive(Clone, Debug)]
pub(super) struct AwsEndpoints {
    /// Region to call STS in.
    pub(super) sts_region: String,
    /// Whether to use FIPS 140 endpoints.
    pub(super) is_fips: bool,
}

impl AwsEndpoints {
    /// Creates a client that can send requests as any of `roles`.
    ///
    /// # Errors
    /// Fails if a signer cannot be created or the proxy environment variables are invalid.
    pub(super) fn aws(self, roles: &BTreeSet<AssumedRole>) -> Result<AwsTransport, ComponentError> {
        let signers = roles.iter().map(|role| {
            let names = (&*role.arn, &*role.external_id);
            let signer = Sigv4Signer::new(&Sigv4::of_role(&self.sts_region, names, self.is_fips))?;
            Ok::<_, common::sigv4::Sigv4Error>((role.clone(), signer))
        });
        let client = HttpClientArguments {
            proxy_from_environment: true,
            ..HttpClientArguments::default()
        };
        let shared = Arc::new(SignedAwsTransport {
            signers: signers.collect::<Result<_, _>>()?,
            client: client.plain_client()?,
            endpoints: self,
        });
        Ok(AwsTransport::new(move |question| {
            let shared = shared.clone();
            Box::pin(async move { Ok(shared.send_signed(question).await?) })
        }))
    }

    /// Returns the URL, the signing name and the region of an AWS API.
    fn of<'a>(
        &'a self,
        api: AwsApi,
        region: &'a str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> (String, &'static str, &'a str) {
        let (own, service, region, has_fips) = match api {
            AwsApi::CloudWatch => ("CLOUDWATCH", "monitoring", region, true),
            AwsApi::Tagging => ("RESOURCE_GROUPS_TAGGING_API", "tagging", region, false),
            AwsApi::Sts => ("STS", "sts", &*self.sts_region, true),
        };
        let fips = if has_fips && self.is_fips {
            "-fips"
        } else {
            ""
        };
        let url = endpoint((own, &format!("{service}{fips}")), region, variable);
        (url, service, region)
    }
}

impl SignedAwsTransport {
    async fn send_signed(&self, question: AwsRequest) -> Result<Response<Bytes>, String> {
        let variable = |name: &str| env::var(name).ok();
        let (base, service, region) = self.endpoints.of(question.api, &question.region, variable);
        let url: Uri = format!("{}/", base.trim_end_matches('/'))
            .parse()
            .map_err(|_| format!("{base} is not a valid URL"))?;
        let signer = self.signers.get(&question.role);
        let signer =
            signer.ok_or_else(|| format!("no credentials for role {}", question.role.arn))?;
        let now = SystemTime::now();
        let scope = CredentialScope {
            region: region.to_owned(),
            service: service.to_owned(),
        };
        let signed = signer.sign_for(&scope, &url, &question.body, now).await;
        let mut headers = signed.map_err(|error| error.to_string())?;
        headers.insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
        let kind = match question.api {
            AwsApi::CloudWatch => "application/x-amz-json-1.0",
            AwsApi::Tagging => "application/x-amz-json-1.1",
            AwsApi::Sts => "application/x-www-form-urlencoded; charset=utf-8",
        };
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
        if let Some(target) = question.target {
            headers.insert(TARGET, HeaderValue::from_static(target));
        }
        let mut request = Request::post(url)
            .body(Full::new(question.body))
            .map_err(|error| error.to_string())?;
        *request.headers_mut() = headers;
        let answer = self.client.send(request, TIMEOUT).await;
        let answer = answer.map_err(|error| error.to_string())?;
        let mut response = Response::new(answer.body);
        *response.status_mut() = answer.status;
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_endpoint_of_each_api() {
        let endpoints = AwsEndpoints {
            sts_region: "us-east-1".to_owned(),
            is_fips: true,
        };
        let url = |api, region| endpoints.of(api, region, |_| None).0;
        for (api, region, expected) in [
            (
                AwsApi::CloudWatch,
                "us-west-2",
                "https://monitoring-fips.us-west-2.amazonaws.com",
            ),
            (
                AwsApi::Tagging,
                "cn-north-1",
                "https://tagging.cn-north-1.amazonaws.com.cn",
            ),
            (
                AwsApi::Sts,
                "us-west-2",
                "https://sts-fips.us-east-1.amazonaws.com",
            ),
        ] {
            assert_eq!(url(api, region), expected);
        }
        let own =
            |name: &str| (name == "AWS_ENDPOINT_URL").then(|| "http://127.0.0.1:1".to_owned());
        assert_eq!(
            endpoints.of(AwsApi::Tagging, "eu-west-1", own),
            ("http://127.0.0.1:1".to_owned(), "tagging", "eu-west-1")
        );
    }
}
