//! Authenticates with a user's API key, or with the certificate of the instance.

use std::{env, sync::Arc, time::Duration};

use aws_lc_rs::{
    encoding::{AsDer, PublicKeyX509Der},
    rsa::KeySize,
    signature::{KeyPair, RsaKeyPair},
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use bytes::Bytes;
use engine::graph::{ComponentError, ErrorContext};
use http::{Request, StatusCode};
use serde_json::{Value, json};
use sha1::{Digest, Sha1};
use support::{
    ArgumentError,
    blocks::http_client::{self, HttpClient, HttpClientArguments},
};
use syntax::Secret;

use super::{private_key, session::OciSession};
use crate::{
    credentials::{expose_or_empty, read_secret},
    json::{join_url, parse_response},
    json_api::JsonApi,
};

const METADATA_URL: &str = "http://169.254.169.254/opc/v2";

#[derive(Debug, thiserror::Error)]
enum InstancePrincipalError {
    #[error("the metadata service returned {1} for {0}")]
    Metadata(&'static str, StatusCode),
    #[error("the instance's certificate has no tenancy")]
    NoTenancy,
    #[error("the response has no security token")]
    NoToken,
}

/// The identity that signs requests.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct OciIdentity {
    /// The authentication method.
    #[attr(default = "api_key")]
    auth: OciAuthentication,
    /// OCID of the tenancy. Required with an API key.
    #[attr(default)]
    tenancy: String,
    /// OCID of the user. Required with an API key.
    #[attr(default)]
    user: String,
    /// Fingerprint of the API key.
    #[attr(default)]
    fingerprint: String,
    /// File containing the private API key in PEM format. It is read on every refresh.
    #[attr(file, default)]
    key_file: String,
    /// Passphrase of an encrypted key.
    #[attr]
    key_passphrase: Option<Secret>,
    /// File containing the passphrase.
    #[attr(file, default)]
    key_passphrase_file: String,
}

/// An authentication method.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum OciAuthentication {
    /// The API key of a user.
    #[keyword("api_key")]
    ApiKey,
    /// The instance's certificate from the metadata service, or from `OCI_METADATA_BASE_URL`.
    #[keyword("instance_principal")]
    InstancePrincipal,
}

impl OciIdentity {
    fn check(&self) -> Result<(), ArgumentError> {
        let passphrase = expose_or_empty(&self.key_passphrase);
        for (name, value, is_required) in [
            ("tenancy", self.tenancy.as_str(), true),
            ("user", self.user.as_str(), true),
            ("fingerprint", self.fingerprint.as_str(), true),
            ("key_file", self.key_file.as_str(), true),
            ("key_passphrase", passphrase, false),
            (
                "key_passphrase_file",
                self.key_passphrase_file.as_str(),
                false,
            ),
        ] {
            let why = match (self.auth, value.is_empty()) {
                (OciAuthentication::ApiKey, true) if is_required => {
                    "is required if auth is \"api_key\""
                }
                (OciAuthentication::InstancePrincipal, false) => "requires auth = \"api_key\"",
                _ => continue,
            };
            return Err(ArgumentError::new(name, why));
        }
        if !passphrase.is_empty() && !self.key_passphrase_file.is_empty() {
            let why = "and key_passphrase_file are mutually exclusive; set only one";
            return Err(ArgumentError::new("key_passphrase", why));
        }
        Ok(())
    }

    /// Returns a session and how long it can be reused.
    pub(super) async fn open(
        &self,
        client: &HttpClient,
        region: &str,
    ) -> Result<(Arc<OciSession>, Duration), ComponentError> {
        if self.auth == OciAuthentication::InstancePrincipal {
            return federate_instance(client, region)
                .await
                .context("failed to authenticate as an instance principal");
        }
        let inline = expose_or_empty(&self.key_passphrase);
        let passphrase =
            read_secret(inline, "key_passphrase_file", &self.key_passphrase_file).await?;
        let key = read_secret("", "key_file", &self.key_file).await?;
        let session = OciSession {
            client: client.clone(),
            region: region.to_owned(),
            tenancy: self.tenancy.clone(),
            key_id: Secret::new(format!(
                "{}/{}/{}",
                self.tenancy, self.user, self.fingerprint
            )),
            key: private_key::parse_pem(key.as_bytes(), &passphrase)
                .with_context(|| format!("invalid key_file {}", self.key_file))?,
        };
        Ok((Arc::new(session), Duration::ZERO))
    }
}

/// Exchanges the instance's certificate for a security token that is bound to a new key.
async fn federate_instance(
    client: &HttpClient,
    region: &str,
) -> Result<(Arc<OciSession>, Duration), ComponentError> {
    let base = env::var("OCI_METADATA_BASE_URL").unwrap_or_else(|_| METADATA_URL.to_owned());
    // The instance's private key must not pass through a proxy.
    let direct = HttpClient::new(&HttpClientArguments::default())?;
    let api = JsonApi::new(http_client::url(&base)?, direct)
        .with_header("authorization", "Bearer Oracle")?;
    let own_region = fetch_metadata(&api, "/instance/canonicalRegionName").await?;
    let leaf = pem::parse(fetch_metadata(&api, "/identity/cert.pem").await?)?.into_contents();
    let intermediate =
        pem::parse(fetch_metadata(&api, "/identity/intermediate.pem").await?)?.into_contents();
    let key = private_key::parse_pem(&fetch_metadata(&api, "/identity/key.pem").await?, "")?;

    let tenancy = certificate_tenancy(&leaf).ok_or(InstancePrincipalError::NoTenancy)?;
    let fingerprint: Vec<_> = Sha1::digest(&leaf)
        .iter()
        .map(|byte| format!("{byte:02X}"))
        .collect();
    let instance = OciSession {
        client: client.clone(),
        region: String::from_utf8_lossy(&own_region).trim().to_owned(),
        key_id: Secret::new(format!("{tenancy}/fed-x509/{}", fingerprint.join(":"))),
        tenancy,
        key,
    };

    let key = engine::task::run_blocking(|| RsaKeyPair::generate(KeySize::Rsa2048)).await??;
    let public: PublicKeyX509Der<'static> = key.public_key().as_der()?;
    let body = json!({
        "certificate": STANDARD.encode(leaf),
        "intermediateCertificates": [STANDARD.encode(intermediate)],
        "publicKey": STANDARD.encode(public.as_ref()),
    });
    let url = instance.url("auth", "/v1/x509", &[])?;
    let request = Request::post(&url).body(body.to_string().into())?;
    let grant = parse_response(&url, &instance.send(request).await?)?;
    let token = grant["token"]
        .as_str()
        .ok_or(InstancePrincipalError::NoToken)?;

    let session = OciSession {
        region: region.to_owned(),
        key_id: Secret::new(format!("ST${token}")),
        key,
        ..instance
    };
    Ok((Arc::new(session), token_lifetime(token).unwrap_or_default()))
}

async fn fetch_metadata(api: &JsonApi, path: &'static str) -> Result<Bytes, ComponentError> {
    let request = Request::get(join_url(&api.url, path, &[])?).body(Bytes::new())?;
    let response = api.send_request(request).await?;
    if !response.status().is_success() {
        return Err(InstancePrincipalError::Metadata(path, response.status()).into());
    }
    Ok(response.into_body())
}

fn certificate_tenancy(der: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    certificate
        .subject()
        .iter_attributes()
        .find_map(|attribute| {
            let (kind, id) = attribute.as_str().ok()?.split_once(':')?;
            matches!(kind, "opc-tenant" | "opc-identity").then(|| id.to_owned())
        })
}

fn token_lifetime(token: &str) -> Option<Duration> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let expiry = serde_json::from_slice::<Value>(&claims).ok()?["exp"].as_u64()?;
    expiry
        .checked_sub(jsonwebtoken::get_current_timestamp())
        .map(Duration::from_secs)
}
