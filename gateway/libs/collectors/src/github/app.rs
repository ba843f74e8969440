//! Tokens for an app of GitHub: given out for an hour, to who signs with the app's key.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{HeaderValue, Request, StatusCode, header};
use rustls::{
    SignatureScheme,
    crypto::aws_lc_rs::sign::any_supported_type,
    pki_types::{PrivateKeyDer, pem::PemObject},
    sign::SigningKey,
};
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use crate::web::Web;

/// How long a token is used: it is valid for an hour.
const KEPT: Duration = Duration::from_secs(50 * 60);

/// An app that is installed somewhere.
pub struct App {
    id: i64,
    installation: i64,
    key: Arc<dyn SigningKey>,
    /// The present token, and since when it is.
    token: Mutex<Option<(HeaderValue, Instant)>>,
}

#[derive(Deserialize)]
struct Given {
    token: String,
}

impl App {
    /// The app with this id and private key, in PEM form.
    ///
    /// # Errors
    /// If that is no key for RSA.
    pub fn new(id: i64, installation: i64, key: &[u8]) -> Result<Self, String> {
        let key = PrivateKeyDer::from_pem_slice(key);
        let key = key.map_err(|_| "holds no private key in PEM form".to_owned())?;
        let key = any_supported_type(&key).map_err(|error| format!("holds no key: {error}"))?;
        if key
            .choose_scheme(&[SignatureScheme::RSA_PKCS1_SHA256])
            .is_none()
        {
            return Err("holds no key for RSA, as GitHub gives them out".to_owned());
        }
        Ok(Self {
            id,
            installation,
            key,
            token: Mutex::default(),
        })
    }

    /// What stands in the header `Authorization`.
    pub(super) async fn token(&self, web: &Web) -> Result<HeaderValue, String> {
        if let Some(token) = self.present() {
            return Ok(token);
        }
        let path = format!("/app/installations/{}/access_tokens", self.installation);
        let request = Request::post(&path)
            .header(header::AUTHORIZATION, format!("Bearer {}", self.signed()?))
            .body(Bytes::new());
        let request = request.map_err(|error| error.to_string())?;
        let answer = web.send(request).await?;
        if answer.status() != StatusCode::CREATED {
            let why = "look at the app's id, its key and the id of its installation";
            return Err(format!(
                "GitHub gives out no token for the app: {}; {why}",
                answer.status()
            ));
        }
        let given: Given = super::read(&path, answer.body())?;
        let token = HeaderValue::from_str(&format!("token {}", given.token));
        let mut token = token.map_err(|_| "GitHub's token cannot stand in a header".to_owned())?;
        token.set_sensitive(true);
        let mut kept = self.token.lock().unwrap_or_else(PoisonError::into_inner);
        *kept = Some((token.clone(), Instant::now()));
        Ok(token)
    }

    /// Forgets a token that was refused.
    pub(super) fn forget(&self) {
        let mut kept = self.token.lock().unwrap_or_else(PoisonError::into_inner);
        *kept = None;
    }

    fn present(&self) -> Option<HeaderValue> {
        let kept = self.token.lock().unwrap_or_else(PoisonError::into_inner);
        let (token, since) = kept.as_ref()?;
        (since.elapsed() < KEPT).then(|| token.clone())
    }

    /// A JSON Web Token that says who asks.
    fn signed(&self) -> Result<String, String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default().as_secs();
        let header = json!({"alg": "RS256", "typ": "JWT"});
        // Clocks differ; ten minutes are the most that GitHub takes.
        let claims = json!({"iat": now - 60, "exp": now + 480, "iss": self.id.to_string()});
        let [header, claims] =
            [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let text = format!("{header}.{claims}");
        let signer = self.key.choose_scheme(&[SignatureScheme::RSA_PKCS1_SHA256]);
        let signature = signer.map(|signer| signer.sign(text.as_bytes()));
        let signature = signature
            .and_then(Result::ok)
            .ok_or_else(|| "the app's key cannot sign".to_owned())?;
        Ok(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

impl fmt::Debug for App {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "App({})", self.id)
    }
}
