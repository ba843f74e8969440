//! Logs clients in by certificate, JWT or API token.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use engine::{
    batch::Refusal,
    graph::{ComponentError, ErrorContext},
    net::verified_client::VerifiedClient,
    tenancy::{CredentialVerifier, Principal},
};
use futures::future::BoxFuture;
use http::{HeaderValue, request::Parts};
use sha2::{Digest, Sha256};
use support::identity::unauthenticated;

use super::{
    jwt::{self, JwtVerifier},
    mapping::{MappingArguments, TenantMapping},
    tokens::{TokenBlock, TokenTable},
};

/// The most invalid entries in one health message.
const PROBLEMS_SHOWN_MAX: usize = 10;

/// Takes the tenant from the client's TLS certificate. The receiver's `tls` block must verify
/// client certificates against your own CA; other certificates are ignored.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct CertificateBlock {
    /// The field that names the tenant. If it has several values, `map` applies to all of them.
    /// Without `map`, the first one that has the prefix is used.
    #[attr(default = CertificateField::CommonName)]
    field: CertificateField,
    /// A prefix that the field must have and that is not part of the tenant's name, such as
    /// `spiffe://example.org/team/`.
    #[attr(default = "")]
    prefix: String,
    #[squash]
    pub(super) mapping: MappingArguments,
}

/// A name in a certificate.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CertificateField {
    /// The subject's CN.
    CommonName,
    /// The subject alternative name of type DNS.
    DnsName,
    /// The subject's O.
    Organization,
    /// The subject's OU.
    OrganizationalUnit,
    /// The subject alternative name of type URI.
    Uri,
}

impl CertificateBlock {
    fn names<'a>(&self, client: &'a VerifiedClient) -> Vec<&'a str> {
        let values = match self.field {
            CertificateField::CommonName => &client.common_name,
            CertificateField::DnsName => &client.dns_name,
            CertificateField::Organization => &client.organization,
            CertificateField::OrganizationalUnit => &client.organizational_unit,
            CertificateField::Uri => &client.uri,
        };
        let names = values
            .iter()
            .filter_map(|value| value.strip_prefix(&self.prefix));
        names.filter(|name| !name.is_empty()).collect()
    }
}

/// The configured ways to log in.
#[derive(Debug)]
pub(super) struct LoginMethods {
    certificate: Option<(CertificateBlock, TenantMapping)>,
    issuers: Vec<Arc<JwtVerifier>>,
    tokens: TokenTable,
}

impl LoginMethods {
    /// Returns `None` if no method is configured.
    pub(super) fn new(
        certificate: Option<CertificateBlock>,
        issuers: &[Arc<JwtVerifier>],
        token: Option<&TokenBlock>,
    ) -> Result<Option<Self>, ComponentError> {
        if certificate.is_none() && issuers.is_empty() && token.is_none() {
            return Ok(None);
        }

        let mapping = certificate
            .as_ref()
            .map(|block| TenantMapping::new("from.certificate block", &block.mapping));
        Ok(Some(Self {
            certificate: certificate.zip(mapping.transpose().context("from.certificate")?),
            issuers: issuers.to_vec(),
            tokens: token.map(TokenTable::new).unwrap_or_default(),
        }))
    }

    /// Describes the entries that were skipped, if any.
    pub(super) fn describe_problems(&self) -> Option<String> {
        let certificate = self.certificate.iter().map(|(_, mapping)| mapping);
        let mappings = certificate.chain(self.issuers.iter().map(|issuer| &issuer.mapping));
        let problems: Vec<&str> = mappings
            .flat_map(|mapping| &mapping.problems)
            .chain(&self.tokens.problems)
            .map(String::as_str)
            .take(PROBLEMS_SHOWN_MAX)
            .collect();
        (!problems.is_empty()).then(|| problems.join(". "))
    }
}

impl CredentialVerifier for LoginMethods {
    fn verify_certificate(&self, head: &Parts) -> Option<Result<Arc<Principal>, Refusal>> {
        let (block, mapping) = self.certificate.as_ref()?;
        let mut names = block.names(head.extensions.get::<Arc<VerifiedClient>>()?);
        if names.is_empty() {
            return Some(Err(unauthenticated(
                "the client certificate names no tenant in the field that the gateway's \
                 from.certificate block reads",
            )));
        }

        // Further values are often aliases or parent units, so they grant nothing unless mapped.
        if mapping.is_identity() {
            names.truncate(1);
        }
        Some(mapping.authorize(&names).map(Arc::new))
    }

    fn verify_token<'a>(
        &'a self,
        header: &'a HeaderValue,
    ) -> BoxFuture<'a, Result<Arc<Principal>, Refusal>> {
        Box::pin(async move {
            let token = extract_token(header);
            let hash: [u8; 32] = Sha256::digest(&token).into();
            let principal = jwt::verify_token(&self.issuers, &token, hash).await?;

            principal.or_else(|| self.tokens.get(&hash)).ok_or_else(
                || match jwt::explain_untrusted(&token) {
                    Some(explanation) => unauthenticated(explanation),
                    None => unauthenticated(
                        "the credentials are not a known API token, JWT or password",
                    ),
                },
            )
        })
    }
}

/// Any scheme is accepted, because InfluxDB's and Splunk's clients have their own. A malformed
/// header gives a token that matches nothing.
fn extract_token(value: &HeaderValue) -> String {
    let value = String::from_utf8_lossy(value.as_bytes());
    let (scheme, token) = value.split_once(' ').unwrap_or(("", &value));
    let token = token.trim();
    if scheme.eq_ignore_ascii_case("basic")
        && let Ok(pair) = BASE64_STANDARD.decode(token)
        && let Some((_, password)) = String::from_utf8_lossy(&pair).split_once(':')
    {
        return password.to_owned();
    }
    token.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_map_to_existing_tenants() {
        let client = Arc::new(VerifiedClient {
            organizational_unit: vec!["engineering".to_owned(), "team-search".to_owned()],
            uri: vec!["spiffe://cluster.local/ns/checkout/sa/default".to_owned()],
            ..VerifiedClient::default()
        });
        let (head, ()) = http::Request::builder()
            .extension(client)
            .body(())
            .unwrap()
            .into_parts();
        let spiffe = r#"map {
            rule {
                regex   = `spiffe://cluster\.local/ns/([^/]+)/sa/.+`
                tenants = ["${1}"]
            }
        }"#;

        for (field, settings, expected) in [
            ("uri", spiffe, Some("checkout")),
            ("uri", &spiffe.replace("cluster", "other"), None),
            ("uri", "map { tenants = null }", None),
            ("organizational_unit", "", Some("engineering")),
            ("organizational_unit", "prefix = \"team-\"", Some("search")),
        ] {
            let block =
                support::testing::decode(&format!("field = {field:?}\n{settings}")).unwrap();
            let logins = LoginMethods::new(Some(block), &[], None).unwrap().unwrap();
            let principal = logins.verify_certificate(&head).unwrap();
            let tenant = principal.and_then(|principal| principal.select_tenant(None));

            assert_eq!(
                tenant.as_ref().ok().map(|tenant| tenant.as_str()),
                expected,
                "{settings}"
            );
        }
    }
}
