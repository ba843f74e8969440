//! Signs requests with AWS Signature Version 4.
//!
//! ```alloy
//! otelcol.auth.sigv4 "aws" {
//!     region  = "eu-central-1"
//!     service = "xray"
//! }
//!
//! otelcol.exporter.otlphttp "default" {
//!     client {
//!         endpoint = "https://otlp.example"
//!         auth     = otelcol.auth.sigv4.aws.handler
//!     }
//! }
//! ```

use std::{sync::Arc, time::SystemTime};

use cloud::sigv4::{CredentialScope, Sigv4, Sigv4Error, Sigv4Signer};
use engine::{
    batch::RequestMetadata,
    delivery::{AddressScope, BackendAddress},
    graph::{self, ComponentContext, ComponentError},
};
use futures::future::BoxFuture;
use http::{HeaderMap, Uri};
use otelcol_shared::{
    DebugMetrics,
    handler::{AuthHandler, ClientAuth, ClientAuthError, HandlerExports, RequestSigner},
};

/// The arguments of `otelcol.auth.sigv4`. Credentials come from the environment, the shared AWS
/// files, or the role of the pod, task or instance. Only HTTP exporters support signing.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The AWS region. Defaults to the region in the exporter's URL, then to `AWS_REGION`.
    #[attr(default)]
    region: String,
    /// The AWS service. Defaults to the service in the exporter's URL.
    #[attr(default)]
    service: String,
    /// A role to assume.
    #[block]
    assume_role: Option<AssumeRole>,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// An IAM role to assume.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct AssumeRole {
    /// The ARN of the role.
    #[attr(default)]
    arn: String,
    /// The session name. Defaults to `AWS_ROLE_SESSION_NAME`.
    #[attr(default)]
    session_name: String,
    /// The region of the STS endpoint. Defaults to `region`.
    #[attr(default)]
    sts_region: String,
}

/// Exports the handler.
#[derive(Debug)]
pub struct Component(AuthHandler);

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = HandlerExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let signing = Sigv4RequestSigner::new(&arguments, |name| std::env::var(name).ok())?;
        Ok(Self(AuthHandler::auth(
            ctx.id(),
            Some(Arc::new(signing)),
            None,
        )))
    }

    fn exports(&self) -> HandlerExports {
        HandlerExports {
            handler: self.0.clone(),
        }
    }
}

/// Signs requests for the region and service in the arguments or the URL.
struct Sigv4RequestSigner {
    region: String,
    service: String,
    /// The region from the environment.
    fallback: String,
    /// The ARN of the assumed role, if there is one.
    role: String,
    signer: Sigv4Signer,
}

impl Sigv4RequestSigner {
    fn new(
        arguments: &Arguments,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, Sigv4Error> {
        let role = arguments.assume_role.clone().unwrap_or_default();
        let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        let sts_region = given(&role.sts_region).unwrap_or_else(|| arguments.region.clone());
        let block = Sigv4::of_role(&sts_region, (&role.arn, ""), false);
        let signer = Sigv4Signer::anywhere(&block, |name| match name {
            "AWS_ROLE_SESSION_NAME" => given(&role.session_name).or_else(|| variable(name)),
            _ => variable(name),
        })?;
        let own = if role.sts_region.is_empty() {
            signer.region().to_owned()
        } else {
            ["AWS_REGION", "AWS_DEFAULT_REGION"]
                .into_iter()
                .find_map(&variable)
                .unwrap_or_default()
        };
        Ok(Self {
            region: arguments.region.clone(),
            service: arguments.service.clone(),
            fallback: own,
            role: role.arn,
            signer,
        })
    }

    /// Returns the region and service for a request to this URL.
    fn scope(&self, url: &Uri) -> Result<CredentialScope, ClientAuthError> {
        let host = url.host().unwrap_or_default();
        let derived = scope_from_host(host);
        let first = |texts: [&str; 3]| {
            let mut texts = texts.into_iter();
            texts
                .find(|text| !text.is_empty())
                .unwrap_or_default()
                .to_owned()
        };
        let (service, region) = derived.unwrap_or_default();
        let scope = CredentialScope {
            region: first([&self.region, region, &self.fallback]),
            service: first([&self.service, service, ""]),
        };
        let argument = if scope.service.is_empty() {
            "service"
        } else if scope.region.is_empty() {
            "region"
        } else {
            return Ok(scope);
        };
        Err(ClientAuthError::MissingScope {
            argument,
            host: host.to_owned(),
        })
    }
}

/// Extracts the service and region from an AWS host name.
fn scope_from_host(host: &str) -> Option<(&str, &str)> {
    let (name, rest) = host.split_once('.')?;
    let (region, domain) = rest.split_once('.')?;
    if name.starts_with("aps-workspaces") {
        return Some(("aps", region));
    }
    if name.starts_with("search-") {
        return Some(("es", region));
    }
    // As in xray.eu-west-1.amazonaws.com.
    let is_usual = matches!(domain, "amazonaws.com" | "amazonaws.com.cn");
    is_usual.then_some((name, region))
}

impl ClientAuth for Sigv4RequestSigner {
    fn add_to_address(&self, address: &mut BackendAddress) {
        address.set(AddressScope::User, "role_arn", &self.role);
    }

    fn apply(
        &self,
        _metadata: &RequestMetadata,
        _headers: &mut HeaderMap,
    ) -> Result<(), ClientAuthError> {
        Ok(())
    }

    fn is_secret(&self) -> bool {
        false
    }

    fn signer(&self) -> Option<&dyn RequestSigner> {
        Some(self)
    }
}

impl RequestSigner for Sigv4RequestSigner {
    fn sign<'a>(
        &'a self,
        url: &'a Uri,
        headers: &'a HeaderMap,
        body: &'a [u8],
    ) -> BoxFuture<'a, Result<HeaderMap, ClientAuthError>> {
        Box::pin(async move {
            let scope = self.scope(url)?;
            self.signer
                .sign_for(&scope, url, headers, body, SystemTime::now())
                .await
                .map_err(|error| ClientAuthError::Signature(error.into()))
        })
    }
}

#[cfg(test)]
mod tests {
    use http::header::AUTHORIZATION;
    use support::testing::decode;

    use super::*;

    /// Signs a request with credentials from the environment, and returns its region and service.
    async fn signed_scope(
        arguments: &str,
        url: &str,
        region: Option<&str>,
    ) -> Result<String, ClientAuthError> {
        let arguments: Arguments = decode(arguments).unwrap();
        let signing = Sigv4RequestSigner::new(&arguments, |name| match name {
            "AWS_ACCESS_KEY_ID" => Some("KEY".to_owned()),
            "AWS_SECRET_ACCESS_KEY" => Some("secret".to_owned()),
            "AWS_REGION" => region.map(str::to_owned),
            _ => None,
        });
        let url: Uri = url.parse().unwrap();
        let headers = signing
            .unwrap()
            .sign(&url, &HeaderMap::new(), b"body")
            .await?;
        let signature = headers[AUTHORIZATION].to_str().unwrap();
        let scope: Vec<&str> = signature.split('/').skip(2).take(2).collect();
        Ok(scope.join(" "))
    }

    #[tokio::test]
    async fn region_and_service_come_from_the_arguments_or_the_url() {
        let prometheus = "https://aps-workspaces.us-east-1.amazonaws.com/workspaces/w/api";
        let search = "https://search-x.eu-west-1.es.amazonaws.com/";
        let traces = "https://xray.us-west-2.amazonaws.com/v1/traces";
        for (arguments, url, expected) in [
            ("", prometheus, "us-east-1 aps"),
            ("", search, "eu-west-1 es"),
            ("", traces, "us-west-2 xray"),
            ("region = \"a\"\nservice = \"b\"", prometheus, "a b"),
            ("service = \"b\"", "https://collector.example/", "env b"),
        ] {
            assert_eq!(
                signed_scope(arguments, url, Some("env")).await.unwrap(),
                expected,
                "{url}"
            );
        }
        let elsewhere = "https://collector.example/";
        let error = signed_scope("", elsewhere, Some("env")).await.unwrap_err();
        assert!(error.to_string().contains("set service"), "{error}");
        let error = signed_scope("service = \"b\"", elsewhere, None)
            .await
            .unwrap_err();
        assert!(error.to_string().contains("set region"), "{error}");
    }
}
