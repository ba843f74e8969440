//! Checks all credentials of a request.
//!
//! A receiver's `auth` must always pass. The one exception is a valid token in the header that
//! `auth` reads, because a client cannot send both.

use std::sync::Arc;

use engine::{
    batch::{Refusal, USERNAME_KEY},
    tenancy::{CredentialVerifier, Principal},
};
use http::{HeaderMap, request::Parts};

use crate::handler::{Identity, ServerAuth};

/// The headers that can hold a token. Datadog's agent and Firehose cannot send `Authorization`.
const TOKEN_HEADERS: [&str; 3] = ["authorization", "dd-api-key", "x-amz-firehose-access-key"];

/// The valid credentials of a request.
#[derive(Default)]
pub(super) struct VerifiedLogin {
    /// The client according to the `tenancy` block.
    pub(super) principal: Option<Arc<Principal>>,
    /// The client according to the receiver's `auth`.
    pub(super) identity: Identity,
}

pub(super) fn user_name(identity: &Identity) -> Option<&str> {
    let entry = identity.iter().find(|(key, _)| key == USERNAME_KEY);
    entry.map(|(_, user)| user.as_str())
}

pub(super) async fn verify_login(
    auth: Option<&dyn ServerAuth>,
    verifier: Option<&dyn CredentialVerifier>,
    head: &Parts,
) -> Result<VerifiedLogin, Refusal> {
    let mut login = match auth {
        Some(auth) => verify_auth_header(auth, verifier, &head.headers).await?,
        None => VerifiedLogin::default(),
    };
    let Some(verifier) = verifier else {
        return Ok(login);
    };

    let certificate = verifier.verify_certificate(head);
    if let Some(Ok(principal)) = &certificate {
        login.principal = Some(principal.clone());
    }
    if login.principal.is_some() {
        return Ok(login);
    }

    let token = TOKEN_HEADERS
        .into_iter()
        .filter(|name| auth.is_none_or(|auth| auth.header() != *name))
        .find_map(|name| head.headers.get(name));
    let verified = match token {
        Some(token) => Some(verifier.verify_token(token).await),
        None => certificate,
    };

    match verified.transpose() {
        Ok(principal) => login.principal = principal,
        // A client that passed `auth` may send credentials that are not meant as a login.
        Err(refusal) if auth.is_some() && !refusal.is_retryable() => {}
        Err(refusal) => return Err(refusal),
    }
    Ok(login)
}

/// Requires a valid token or valid credentials for `auth` in the header that `auth` reads.
async fn verify_auth_header(
    auth: &dyn ServerAuth,
    verifier: Option<&dyn CredentialVerifier>,
    headers: &HeaderMap,
) -> Result<VerifiedLogin, Refusal> {
    let name = auth.header();
    let token = headers
        .get(&name)
        .filter(|_| TOKEN_HEADERS.contains(&name.as_str()));

    let mut token_refusal = None;
    if let Some((verifier, token)) = verifier.zip(token) {
        match verifier.verify_token(token).await {
            Ok(principal) => {
                return Ok(VerifiedLogin {
                    principal: Some(principal),
                    identity: Identity::new(),
                });
            }
            Err(refusal) => token_refusal = Some(refusal),
        }
    }

    let identity = auth.authenticate(headers).await;
    Ok(VerifiedLogin {
        principal: None,
        identity: identity.map_err(|refusal| token_refusal.unwrap_or(refusal))?,
    })
}
