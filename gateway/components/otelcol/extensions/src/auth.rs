//! Components that authenticate exporters to backends, and clients to receivers.

pub mod basic;
pub mod bearer;
pub mod google;
pub mod headers;
mod htpasswd;
pub mod oauth2;
pub mod oidc;
mod reloadable_value;
pub mod sigv4;
mod users;

use engine::{batch::Refusal, graph::ComponentError};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use parking_lot::Mutex;
use support::{handler::ClientAuthError, identity::unauthenticated};

/// The refusal for missing or invalid credentials. It does not say which, so that it does not
/// reveal whether a user exists.
fn invalid_credentials() -> Refusal {
    unauthenticated("credentials are missing or invalid")
}

/// Returns the credentials after `scheme` in a header. The scheme is case-insensitive.
fn header_credentials<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
    scheme: &str,
) -> Option<&'a str> {
    let value = headers.get(name)?.to_str().ok()?;
    if scheme.is_empty() {
        return Some(value);
    }
    let (head, tail) = value.split_once(' ')?;
    head.eq_ignore_ascii_case(scheme).then(|| tail.trim_start())
}

/// Removes the byte order mark and the line break that editors add to a file.
fn trim_credential(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}

/// The result of the last token request, as an `Authorization` value.
#[derive(Debug, Default)]
struct CachedToken(Mutex<Option<Result<HeaderValue, ComponentError>>>);

impl CachedToken {
    fn hold(&self, token: Result<HeaderValue, ComponentError>) {
        *self.0.lock() = Some(token);
    }

    fn apply(&self, headers: &mut HeaderMap) -> Result<(), ClientAuthError> {
        let held = self.0.lock();
        let token = held.clone().ok_or(ClientAuthError::TokenPending)?;
        headers.insert(
            header::AUTHORIZATION,
            token.map_err(ClientAuthError::Token)?,
        );
        Ok(())
    }
}

/// Compares secrets in a time that depends only on their lengths.
fn secrets_equal(one: &[u8], other: &[u8]) -> bool {
    subtle::ConstantTimeEq::ct_eq(one, other).into()
}
