//! Signs the assertion of the OAuth 2.0 JWT bearer grant (RFC 7523, section 2.1).

use std::collections::BTreeMap;

use jsonwebtoken::{Algorithm, EncodingKey, Header, get_current_timestamp};
use serde_json::{Map, Value as Json, json};
use syntax::{FromValue, Secret, Value, value::Number};

use super::{
    OAuth2, TokenError,
    credential::{CredentialSource, non_empty},
};
use crate::{ArgumentError, ArgumentWarning, uuid::uuid};

pub(super) const JWT_BEARER: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";

/// How long an assertion is valid. Matches Prometheus.
const LIFETIME_SECONDS: u64 = 600;

/// The grant type, and the settings of the JWT bearer grant.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct OAuth2Grant {
    /// The audience of the JWT assertion. Defaults to `token_url`.
    #[attr(default)]
    audience: String,
    /// Additional claims of the JWT assertion.
    #[attr(default)]
    claims: BTreeMap<String, Value>,
    /// The PEM-encoded RSA key that signs the JWT assertion.
    #[attr]
    client_certificate_key: Option<Secret>,
    /// File with the key that signs the JWT assertion. It is read on every token request, and takes
    /// precedence over `client_certificate_key`.
    #[attr(file, default)]
    client_certificate_key_file: String,
    /// The ID of the key that signs the JWT assertion.
    #[attr(default)]
    client_certificate_key_id: String,
    /// The grant type: `client_credentials`, or `urn:ietf:params:oauth:grant-type:jwt-bearer` to
    /// send a JWT assertion instead of a client secret.
    #[attr(default = "client_credentials")]
    grant_type: String,
    /// The issuer of the JWT assertion. Defaults to the client ID.
    #[attr(default)]
    iss: String,
    /// The signature algorithm of the JWT assertion: `RS256` (the default), `RS384` or `RS512`.
    #[attr(default)]
    signature_algorithm: String,
}

impl OAuth2Grant {
    /// Whether a JWT assertion replaces the client secret.
    pub fn uses_assertion(&self) -> bool {
        self.grant_type == JWT_BEARER
    }

    /// # Errors
    /// Fails if the grant type is unknown, or its settings are incomplete.
    pub fn check(&self) -> Result<(), ArgumentError> {
        match self.grant_type.as_str() {
            "" | "client_credentials" => Ok(()),
            JWT_BEARER if self.key_source().is_empty() => Err(ArgumentError::new(
                "client_certificate_key",
                "or client_certificate_key_file must be set",
            )),
            JWT_BEARER => self.parse_algorithm().map(drop),
            other => Err(ArgumentError::new(
                "grant_type",
                format!("is {other:?}: expected \"client_credentials\" or {JWT_BEARER:?}"),
            )),
        }
    }

    /// Returns a warning for each setting that the grant type does not use.
    pub fn warnings(&self) -> Vec<ArgumentWarning> {
        let settings = [
            ("audience", self.audience.is_empty()),
            ("claims", self.claims.is_empty()),
            (
                "client_certificate_key",
                non_empty(self.client_certificate_key.as_ref()).is_none(),
            ),
            (
                "client_certificate_key_file",
                self.client_certificate_key_file.is_empty(),
            ),
            (
                "client_certificate_key_id",
                self.client_certificate_key_id.is_empty(),
            ),
            ("iss", self.iss.is_empty()),
            ("signature_algorithm", self.signature_algorithm.is_empty()),
        ];
        let reason = "has no effect: the client_credentials grant uses no JWT assertion";

        settings
            .into_iter()
            .filter(|(_, is_empty)| !is_empty && !self.uses_assertion())
            .map(|(name, _)| (name, reason.to_owned()))
            .collect()
    }

    fn key_source(&self) -> CredentialSource {
        let file = &self.client_certificate_key_file;
        let inline_key = self
            .client_certificate_key
            .as_ref()
            .filter(|_| file.is_empty());
        CredentialSource::new(inline_key, file)
    }

    fn parse_algorithm(&self) -> Result<Algorithm, ArgumentError> {
        match self.signature_algorithm.as_str() {
            "" | "RS256" => Ok(Algorithm::RS256),
            "RS384" => Ok(Algorithm::RS384),
            "RS512" => Ok(Algorithm::RS512),
            _ => Err(ArgumentError::new(
                "signature_algorithm",
                "must be RS256, RS384 or RS512",
            )),
        }
    }
}

/// Signs a new assertion for each token request.
pub(super) struct AssertionSigner {
    key: CredentialSource,
    header: Header,
    claims: Map<String, Json>,
}

impl AssertionSigner {
    pub(super) fn new(block: &OAuth2) -> Result<Self, ArgumentError> {
        let grant = &block.grant;
        let mut header = Header::new(grant.parse_algorithm()?);
        header.kid = Some(grant.client_certificate_key_id.clone()).filter(|id| !id.is_empty());

        let scope = block.scopes.join(" ");
        let mut claims = Map::new();
        // Later entries replace the defaults.
        for (name, value) in [
            ("sub", &block.client_id),
            ("iss", &block.client_id),
            ("aud", &block.token_url),
            ("scope", &scope),
            ("iss", &grant.iss),
            ("aud", &grant.audience),
        ] {
            if !value.is_empty() {
                claims.insert(name.to_owned(), value.as_str().into());
            }
        }
        for (name, value) in &grant.claims {
            let invalid =
                || ArgumentError::new("claims", format!("has {name:?}, which is not a JSON value"));
            claims.insert(name.clone(), convert_claim(value).ok_or_else(invalid)?);
        }

        Ok(Self {
            key: grant.key_source(),
            header,
            claims,
        })
    }

    pub(super) async fn sign(&self) -> Result<Secret, TokenError> {
        let key_pem = self.key.read().await?;
        let key = EncodingKey::from_rsa_pem(key_pem.expose().as_bytes())?;

        let now = get_current_timestamp();
        let mut claims = json!({"jti": uuid(), "iat": now, "exp": now + LIFETIME_SECONDS});
        for (name, value) in &self.claims {
            claims[name] = value.clone();
        }

        Ok(Secret::new(jsonwebtoken::encode(
            &self.header,
            &claims,
            &key,
        )?))
    }
}

fn convert_claim(value: &Value) -> Option<Json> {
    match value {
        Value::Null | Value::Unknown => Some(Json::Null),
        Value::Bool(flag) => Some((*flag).into()),
        Value::Number(Number::Float(number)) => Some((*number).into()),
        Value::Number(number) => Some(number.to_i64().into()),
        Value::Array(values) => values.iter().map(convert_claim).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| Some((name.clone(), convert_claim(value)?)))
            .collect(),
        other => String::from_value(other).ok().map(Json::String),
    }
}
