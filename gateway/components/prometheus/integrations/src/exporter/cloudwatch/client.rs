//! Signs and sends requests to AWS.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use cloud::sigv4::{AwsEndpoint, CredentialScope, Sigv4, Sigv4Signer, endpoint};
use collectors::cloudwatch::{AssumedRole, AwsApi, AwsRequest, AwsTransport};
use engine::graph::ComponentError;
use http::{Response, Uri};
use support::blocks::http_client::{HttpClient, HttpClientArguments};

/// Timeout for each request.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The HTTP client, endpoints, and a signer for each role.
struct SignedAwsTransport {
    client: HttpClient,
    signers: BTreeMap<AssumedRole, Arc<Sigv4Signer>>,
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
            Ok::<_, cloud::sigv4::Sigv4Error>((role.clone(), Arc::new(signer)))
        });
        let client = HttpClientArguments {
            proxy_from_environment: true,
            ..HttpClientArguments::default()
        };
        let shared = Arc::new(SignedAwsTransport {
            signers: signers.collect::<Result<_, _>>()?,
            client: HttpClient::new(&client)?,
            endpoints: self,
        });
        Ok(AwsTransport::new(move |request| {
            let shared = shared.clone();
            Box::pin(async move { Ok(shared.send_signed(request).await?) })
        }))
    }

    /// Returns the URL, the signing name and the region of an AWS API.
    fn resolve<'a>(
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
    async fn send_signed(&self, request: AwsRequest) -> Result<Response<Bytes>, String> {
        let variable = |name: &str| env::var(name).ok();
        let (base, service, region) =
            self.endpoints
                .resolve(request.api, &request.region, variable);
        let url: Uri = format!("{}/", base.trim_end_matches('/'))
            .parse()
            .map_err(|_| format!("{base} is not a valid URL"))?;

        let signer = self.signers.get(&request.role);
        let signer =
            signer.ok_or_else(|| format!("no credentials for role {}", request.role.arn))?;
        let scope = CredentialScope {
            region: region.to_owned(),
            service: service.to_owned(),
        };
        let endpoint = AwsEndpoint {
            client: self.client.clone(),
            signer: signer.clone(),
            scope,
            url,
            timeout: TIMEOUT,
        };

        let kind = match request.api {
            AwsApi::CloudWatch => "application/x-amz-json-1.0",
            AwsApi::Tagging => "application/x-amz-json-1.1",
            AwsApi::Sts => "application/x-www-form-urlencoded; charset=utf-8",
        };
        let mut headers = vec![("content-type", kind)];
        if let Some(target) = request.target {
            headers.push(("x-amz-target", target));
        }
        let response = endpoint.send("POST", &endpoint.url, &headers, request.body);
        response.await.map_err(|error| error.to_string())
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
        let url = |api, region| endpoints.resolve(api, region, |_| None).0;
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
            endpoints.resolve(AwsApi::Tagging, "eu-west-1", own),
            ("http://127.0.0.1:1".to_owned(), "tagging", "eu-west-1")
        );
    }
}
