//! Verifies JSON Web Tokens and reads the tenant from a claim.

use std::{
    path::Path,
    sync::{Arc, Weak},
    time::Duration,
};

use engine::{batch::Refusal, graph::ComponentError, tenancy::Principal};
use jsonwebtoken::{
    Header, Validation,
    dangerous::{insecure_decode, insecure_decode_claims},
    errors::ErrorKind,
};
use parking_lot::Mutex;
use serde_json::Value;
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments, url},
    identity::unauthenticated,
};

use super::{
    jwks::{KeyCache, SigningKeys},
    mapping::{MappingArguments, TenantMapping},
};

/// Takes the tenant from a claim in a JWT that an OpenID Connect issuer has signed.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct JwtBlock {
    /// The value that the token's `aud` claim must contain. Required unless `ignore_audience` is set.
    #[attr(default)]
    audience: String,
    /// The claim that names the tenant. For a nested claim, use a JSON pointer such as
    /// `/kubernetes.io/namespace`. If it is a list, such as `groups`, the token has the rights of
    /// all its values.
    #[attr]
    claim: String,
    /// The tolerated difference between the issuer's clock and this host's.
    #[attr(default = "30s")]
    clock_skew: Duration,
    /// Accepts tokens with any `aud` claim or none, such as Amazon Cognito's access tokens. Tokens
    /// that the issuer created for other applications then also grant access.
    #[attr(default = false)]
    ignore_audience: bool,
    /// The exact value of the token's `iss` claim.
    #[attr]
    pub(super) issuer: String,
    /// The URL of the signing keys. By default, it is discovered from `issuer`.
    #[attr]
    jwks_url: Option<String>,
    /// How often the keys are fetched. A token that no known key verifies also causes a fetch.
    #[attr(default = "5m")]
    refresh_interval: Duration,
    /// Configures the HTTP client that fetches the keys.
    #[block(default)]
    client: HttpClientArguments,
    #[squash]
    pub(super) mapping: MappingArguments,
}

impl JwtBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.claim.is_empty() {
            return Err(ArgumentError::new("claim", "must not be empty"));
        }
        if self.audience.is_empty() != self.ignore_audience {
            return Err(ArgumentError::new(
                "audience",
                "or ignore_audience must be set, but not both",
            ));
        }
        let (argument, address) = match &self.jwks_url {
            Some(address) => ("jwks_url", address),
            None => ("issuer", &self.issuer),
        };
        url(address)
            .map(drop)
            .map_err(|error| ArgumentError::new(argument, error))
    }
}

/// The verifiers of the running block. A change of limits reuses them, so that it does not depend
/// on the issuer being reachable.
#[derive(Debug, Default)]
pub(super) struct SharedVerifiers(Mutex<Vec<Weak<JwtVerifier>>>);

impl SharedVerifiers {
    pub(super) fn get(
        &self,
        block: &JwtBlock,
        storage: Option<&Path>,
    ) -> Result<Arc<JwtVerifier>, ComponentError> {
        let mut all = self.0.lock();
        all.retain(|verifier| verifier.strong_count() > 0);
        let mut running = all.iter().filter_map(Weak::upgrade);
        if let Some(verifier) = running.find(|verifier| verifier.block == *block) {
            return Ok(verifier);
        }
        let client = HttpClient::new(&block.client)?;
        let verifier = Arc::new(JwtVerifier {
            cache: KeyCache::new(
                client,
                block.issuer.clone(),
                block.jwks_url.clone(),
                storage,
            ),
            mapping: TenantMapping::new(
                &format!("from.jwt block for {}", block.issuer),
                &block.mapping,
            )?,
            block: block.clone(),
        });
        all.push(Arc::downgrade(&verifier));
        Ok(verifier)
    }
}

/// Returns the login in a token, or `None` if it is not a JWT from one of the issuers.
pub(super) async fn verify_token(
    issuers: &[Arc<JwtVerifier>],
    token: &str,
    hash: [u8; 32],
) -> Result<Option<Arc<Principal>>, Refusal> {
    if let Some(principal) = issuers
        .iter()
        .find_map(|issuer| issuer.cache.keys().cached(&hash))
    {
        return Ok(Some(principal));
    }
    // The unverified claims only select the issuer.
    let Ok(unverified) = insecure_decode::<Value>(token) else {
        return Ok(None);
    };
    let mut result = Ok(None);
    for issuer in issuers {
        if unverified.claims["iss"] == issuer.block.issuer {
            result = issuer
                .verify(token, &unverified.header, hash)
                .await
                .map(Some);
            if result.as_ref().err().is_none_or(Refusal::is_retryable) {
                break;
            }
        }
    }
    result
}

/// Explains why [`verify_token`] did not recognise a token, if the token is a JWT.
pub(super) fn explain_untrusted(token: &str) -> Option<String> {
    let claims: Value = insecure_decode_claims(token).ok()?;
    Some(if insecure_decode::<Value>(token).is_ok() {
        format!(
            "the JWT's iss claim {} is not a trusted issuer",
            claims["iss"]
        )
    } else {
        "the JWT's header is invalid or names an unsupported algorithm".to_owned()
    })
}

/// Verifies the tokens of one issuer.
#[derive(Debug)]
pub(super) struct JwtVerifier {
    block: JwtBlock,
    cache: KeyCache,
    pub(super) mapping: TenantMapping,
}

impl JwtVerifier {
    /// Fetches the keys if they are due.
    pub(super) async fn refresh(&self) -> Result<(), Refusal> {
        self.cache.refresh(self.block.refresh_interval).await
    }

    async fn verify(
        &self,
        token: &str,
        header: &Header,
        hash: [u8; 32],
    ) -> Result<Arc<Principal>, Refusal> {
        let rules = ClaimRules {
            issuer: &self.block.issuer,
            audience: (!self.block.ignore_audience).then_some(&self.block.audience),
            clock_skew: self.block.clock_skew,
        };
        let (claims, keys) = rules.verify(&self.cache, token, header).await?;
        let principal = Arc::new(self.mapping.authorize(&self.read_names(&claims)?)?);
        keys.cache(
            hash,
            principal.clone(),
            claims["exp"].as_f64().unwrap_or_default() as u64,
        );
        Ok(principal)
    }

    fn read_names(&self, claims: &Value) -> Result<Vec<String>, Refusal> {
        let claim = &self.block.claim;
        let value = claims.get(claim).or_else(|| claims.pointer(claim));
        let value =
            value.ok_or_else(|| unauthenticated(format!("the JWT has no claim {claim:?}")))?;

        let values = value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice);
        let names: Vec<String> = values
            .iter()
            .filter_map(|value| match value {
                Value::String(name) if !name.is_empty() => Some(name.clone()),
                Value::Number(number) => Some(number.to_string()),
                _ => None,
            })
            .collect();
        if names.is_empty() {
            return Err(unauthenticated(format!(
                "the JWT's claim {claim:?} names no tenant"
            )));
        }
        Ok(names)
    }
}

/// The requirements for a token's standard claims.
pub struct ClaimRules<'a> {
    pub issuer: &'a str,
    pub audience: Option<&'a str>,
    pub clock_skew: Duration,
}

impl ClaimRules<'_> {
    /// Returns a valid token's claims, and the keys that verified it.
    pub async fn verify(
        &self,
        cache: &KeyCache,
        token: &str,
        header: &Header,
    ) -> Result<(Value, Arc<SigningKeys>), Refusal> {
        let mut keys = cache.keys();
        let mut claims = self.claims(&keys, token, header)?;
        if claims.is_none() {
            // The issuer may have rotated its keys.
            cache.refresh(Duration::ZERO).await?;
            keys = cache.keys();
            claims = self.claims(&keys, token, header)?;
        }
        let claims = claims
            .ok_or_else(|| unauthenticated("the JWT's signature matches no key of its issuer"))?;
        Ok((claims, keys))
    }

    /// Returns the validated claims, or `None` if no key matches the signature.
    fn claims(
        &self,
        keys: &SigningKeys,
        token: &str,
        header: &Header,
    ) -> Result<Option<Value>, Refusal> {
        let mut validation = Validation::new(header.alg);
        validation.set_required_spec_claims(&["aud", "exp", "iss"]);
        validation.set_audience(self.audience.as_slice());
        if self.audience.is_none() {
            validation.required_spec_claims.remove("aud");
            validation.validate_aud = false;
        }
        validation.set_issuer(&[&self.issuer]);
        validation.validate_nbf = true;
        validation.leeway = self.clock_skew.as_secs();

        for key in keys.candidates(header) {
            let error = match jsonwebtoken::decode(token, key, &validation) {
                Ok(token) => return Ok(Some(token.claims)),
                Err(error) => error,
            };
            let problem = match error.kind() {
                ErrorKind::InvalidSignature => continue,
                ErrorKind::ExpiredSignature => "has expired".to_owned(),
                ErrorKind::ImmatureSignature => "is not valid yet".to_owned(),
                ErrorKind::InvalidAudience => {
                    format!(
                        "is not for the audience {:?}",
                        self.audience.unwrap_or_default()
                    )
                }
                ErrorKind::MissingRequiredClaim(claim) => format!("has no claim {claim:?}"),
                _ => format!("is invalid: {error}"),
            };
            return Err(unauthenticated(format!("the JWT {problem}")));
        }
        Ok(None)
    }
}
