//! Logs clients in by certificate, JWT or API token, in that order.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use common::{ArgumentError, identity::unauthenticated};
use engine::{
    batch::{Refusal, Tenant},
    net::verified_client::VerifiedClient,
    tenancy::CredentialVerifier,
};
use futures::future::BoxFuture;
use http::{HeaderMap, request::Parts};
use sha2::{Digest, Sha256};
use syntax::Value;

use super::jwt::{self, JwtVerifier};

/// The headers that can hold a token. Datadog's agent and Firehose cannot send `Authorization`.
const TOKEN_HEADERS: [&str; 3] = ["authorization", "dd-api-key", "x-amz-firehose-access-key"];

/// Takes the tenant from the client's TLS certificate. The receiver's `tls` block must verify
/// client certificates against your own CA; other certificates are ignored.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct CertificateBlock {
    /// The field that names the tenant. If it has several values, the first one is used.
    #[attr(default = CertificateField::CommonName)]
    field: CertificateField,
    /// A prefix that the field must have and that is not part of the tenant's name, such as
    /// `spiffe://example.org/team/`.
    #[attr(default = "")]
    prefix: String,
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
    fn name<'a>(&self, client: &'a VerifiedClient) -> Option<&'a str> {
        let value = match self.field {
            CertificateField::CommonName => &client.common_name,
            CertificateField::DnsName => &client.dns_name,
            CertificateField::Organization => &client.organization,
            CertificateField::OrganizationalUnit => &client.organizational_unit,
            CertificateField::Uri => &client.uri,
        };
        let name = value.as_deref()?.strip_prefix(&self.prefix);
        name.filter(|name| !name.is_empty())
    }
}

/// Takes the tenant from an API token. Clients send it as a bearer token, or as the password of
/// basic authentication with any user name.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct TokenBlock {
    /// Maps the hexadecimal SHA-256 hash of each token to its tenant.
    #[attr]
    tokens: BTreeMap<String, Value>,
}

impl TokenBlock {
    fn table(&self) -> Result<HashMap<Vec<u8>, Tenant>, ArgumentError> {
        let entry = |(hash, name): (&String, &Value)| {
            let invalid = |problem: String| ArgumentError::new("tokens", problem);
            // YAML reads 0123 as the number 83, which would be another tenant.
            let Value::String(name) = name else {
                let problem = "has a tenant name that is not a string; put numeric names in quotes";
                return Err(invalid(problem.to_owned()));
            };
            let tenant = Tenant::new(name).ok().filter(|tenant| !tenant.is_none());
            let tenant =
                tenant.ok_or_else(|| invalid(format!("has the invalid tenant name {name:?}")))?;
            match data_encoding::HEXLOWER_PERMISSIVE.decode(hash.trim().as_bytes()) {
                Ok(hash) if hash[..] == Sha256::digest("")[..] => Err(invalid(format!(
                    "has the hash of an empty token for tenant {name:?}"
                ))),
                Ok(hash) if hash.len() == Sha256::output_size() => Ok((hash, tenant)),
                // The key is not quoted, because it may be the token itself.
                _ => Err(invalid(format!(
                    "has a key for tenant {name:?} that is not a SHA-256 hash; compute it with \
                     `printf %s TOKEN | sha256sum`"
                ))),
            }
        };
        self.tokens.iter().map(entry).collect()
    }
}

/// The configured ways to log in.
#[derive(Debug)]
pub(super) struct LoginMethods {
    certificate: Option<CertificateBlock>,
    issuers: Vec<Arc<JwtVerifier>>,
    /// Tenants by token hash. The time of a lookup reveals nothing about a token.
    tokens: HashMap<Vec<u8>, Tenant>,
}

impl LoginMethods {
    /// Returns `None` if no method is configured.
    pub(super) fn new(
        certificate: Option<CertificateBlock>,
        issuers: &[Arc<JwtVerifier>],
        token: Option<&TokenBlock>,
    ) -> Result<Option<Self>, ArgumentError> {
        if certificate.is_none() && issuers.is_empty() && token.is_none() {
            return Ok(None);
        }
        Ok(Some(Self {
            certificate,
            issuers: issuers.to_vec(),
            tokens: token
                .map(TokenBlock::table)
                .transpose()?
                .unwrap_or_default(),
        }))
    }

    async fn login(&self, head: &Parts) -> Result<Option<String>, Refusal> {
        let presented = head.extensions.get::<Arc<VerifiedClient>>();
        let certificate = self.certificate.as_ref().zip(presented);
        if let Some(name) = certificate.and_then(|(block, client)| block.name(client)) {
            return Ok(Some(name.to_owned()));
        }
        let Some(token) = token(&head.headers) else {
            return match certificate {
                Some(_) => Err(unauthenticated(
                    "the client certificate names no tenant in the field that the gateway's \
                     from.certificate block reads",
                )),
                None => Ok(None),
            };
        };
        let hash: [u8; 32] = Sha256::digest(&token).into();
        if let Some(name) = jwt::verify(&self.issuers, &token, hash).await? {
            return Ok(Some(name));
        }
        match self.tokens.get(&hash[..]) {
            Some(tenant) => Ok(Some(tenant.to_string())),
            None => Err(unauthenticated(
                jwt::explain_untrusted(&token).unwrap_or_else(|| {
                    "the credentials are not a known API token or a JWT".to_owned()
                }),
            )),
        }
    }
}

impl CredentialVerifier for LoginMethods {
    fn verify<'a>(&'a self, head: &'a Parts) -> BoxFuture<'a, Result<Option<String>, Refusal>> {
        Box::pin(self.login(head))
    }
}

/// The token in the request headers. Any scheme is accepted, because InfluxDB's and
/// Splunk's clients have their own. A malformed header gives a token that matches nothing.
fn token(headers: &HeaderMap) -> Option<String> {
    let value = TOKEN_HEADERS.iter().find_map(|name| headers.get(*name))?;
    let value = String::from_utf8_lossy(value.as_bytes());
    let (scheme, token) = value.split_once(' ').unwrap_or(("", &value));
    let token = token.trim();
    if scheme.eq_ignore_ascii_case("basic")
        && let Ok(pair) = BASE64_STANDARD.decode(token)
        && let Some((_, password)) = String::from_utf8_lossy(&pair).split_once(':')
    {
        return Some(password.to_owned());
    }
    Some(token.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_table_rejects_entries_that_would_admit_the_wrong_client() {
        let [hash, empty] = ["secret", ""].map(|token| format!("{:x}", Sha256::digest(token)));
        for (key, name, expected) in [
            (&*hash, "83", "not a string"),
            (&*empty, "\"a\"", "empty token"),
            ("secret", "\"a\"", "not a SHA-256 hash"),
        ] {
            let block: TokenBlock =
                common::testing::decode(&format!("tokens = {{{key:?} = {name}}}")).unwrap();
            let error = block.table().unwrap_err().to_string();
            assert!(
                error.contains(expected) && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
