//! Components that say who we are, or find out who a client is.

pub mod basic;
pub mod bearer;
pub mod google;
pub mod headers;
mod htpasswd;
pub mod oauth2;
pub mod sigv4;
mod users;

use std::sync::{Mutex, PoisonError};

use engine::batch::{Refusal, RefusalKind};
use http::{HeaderMap, HeaderName, HeaderValue, header};

/// The refusal of a client that did not say who it is, or not credibly. It does not say which, so
/// that nobody learns whether a name exists.
fn unauthenticated() -> Refusal {
    Refusal {
        kind: RefusalKind::Unauthenticated,
        reason: "unauthenticated",
        message: "credentials are missing or wrong".into(),
    }
}

/// The credentials that follow a scheme in a header; the scheme's case does not matter.
fn credentials<'a>(headers: &'a HeaderMap, name: &HeaderName, scheme: &str) -> Option<&'a str> {
    let value = headers.get(name)?.to_str().ok()?;
    if scheme.is_empty() {
        return Some(value);
    }
    let (head, tail) = value.split_once(' ')?;
    head.eq_ignore_ascii_case(scheme).then(|| tail.trim_start())
}

/// A token that is renewed, as it stands in a header; or why there is none.
#[derive(Debug)]
struct Held(Mutex<Result<HeaderValue, String>>);

impl Default for Held {
    fn default() -> Self {
        Self(Mutex::new(
            Err("no token has been given out yet".to_owned()),
        ))
    }
}

impl Held {
    fn hold(&self, token: Result<HeaderValue, String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = token;
    }

    fn apply(&self, headers: &mut HeaderMap) -> Result<(), String> {
        let held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        headers.insert(header::AUTHORIZATION, held.clone()?);
        Ok(())
    }
}

/// Compares secrets in a time that depends on their lengths only.
fn equal(one: &[u8], other: &[u8]) -> bool {
    let differences = one.iter().zip(other).fold(0, |sum, (a, b)| sum | (a ^ b));
    one.len() == other.len() && std::hint::black_box(differences) == 0
}
