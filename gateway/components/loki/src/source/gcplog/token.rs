//! Tokens of Google, by which it knows who we are: for the key of a service account or for a user, as the file says that
//! `GOOGLE_APPLICATION_CREDENTIALS` names, or for the machine.

use std::{
    env, fmt, fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{RSA_PKCS1_SHA256, RsaKeyPair},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use common::blocks::http_client::{HttpClient, HttpClientArguments};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header::CONTENT_TYPE};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::pki_types::{PrivatePkcs8KeyDer, pem::PemObject};
use serde::Deserialize;
use serde_json::json;
use tokio::{sync::Mutex, time::Instant};

/// What tokens are to be good for.
const SCOPE: &str = "https://www.googleapis.com/auth/pubsub";

/// Who gives out tokens.
const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";

/// Where a machine asks for its own.
const MACHINE: &str =
    "http://metadata.google.internal/computeMetadata/v1/instance/service-accounts/default/token";

/// How long that may take, and how large the answer may be.
const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// A token is renewed so long before it expires.
const MARGIN: Duration = Duration::from_secs(60);

/// Gives out tokens, each for as long as it is good.
pub(super) struct Tokens {
    source: Source,
    client: HttpClient,
    kept: Mutex<Option<(Arc<str>, Instant)>>,
}

/// Where tokens come from.
enum Source {
    Account {
        email: String,
        key: Box<RsaKeyPair>,
        url: String,
    },
    User {
        form: String,
    },
    Machine,
}

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum File {
    ServiceAccount {
        client_email: String,
        private_key: String,
        #[serde(default)]
        token_uri: String,
    },
    AuthorizedUser {
        client_id: String,
        client_secret: String,
        refresh_token: String,
    },
}

#[derive(Deserialize)]
struct Answer {
    access_token: String,
    #[serde(default)]
    expires_in: u64,
}

impl fmt::Debug for Tokens {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Tokens")
    }
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

impl Source {
    fn read(text: &str) -> Result<Self, String> {
        let file: File = serde_json::from_str(text).map_err(|error| error.to_string())?;
        Ok(match file {
            File::ServiceAccount {
                client_email,
                private_key,
                token_uri,
            } => {
                let key = PrivatePkcs8KeyDer::from_pem_slice(private_key.as_bytes());
                let key = key.map_err(|_| "its private_key is none".to_owned())?;
                let key = RsaKeyPair::from_pkcs8(key.secret_pkcs8_der());
                Self::Account {
                    email: client_email,
                    key: Box::new(key.map_err(|why| format!("its private_key is none: {why}"))?),
                    url: match token_uri.as_str() {
                        "" => TOKEN_URL.to_owned(),
                        _ => token_uri,
                    },
                }
            }
            File::AuthorizedUser {
                client_id,
                client_secret,
                refresh_token,
            } => Self::User {
                form: format!(
                    "grant_type=refresh_token&client_id={}&client_secret={}&refresh_token={}",
                    encode(&client_id),
                    encode(&client_secret),
                    encode(&refresh_token)
                ),
            },
        })
    }

    /// Whom to ask, and what is sent there; nothing where it is only asked.
    fn question(&self, now: SystemTime) -> Result<(&str, Option<String>), String> {
        let (email, key, url) = match self {
            Self::Machine => return Ok((MACHINE, None)),
            Self::User { form } => return Ok((TOKEN_URL, Some(form.clone()))),
            Self::Account { email, key, url } => (email, key, url),
        };
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let claims = json!({
            "iss": email, "scope": SCOPE, "aud": url, "iat": now, "exp": now + 3600,
        });
        let parts = [json!({ "alg": "RS256", "typ": "JWT" }), claims];
        let parts = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let text = parts.join(".");
        let mut signature = vec![0; key.public_modulus_len()];
        let signed = key.sign(
            &RSA_PKCS1_SHA256,
            &SystemRandom::new(),
            text.as_bytes(),
            &mut signature,
        );
        signed.map_err(|_| "the key of the service account cannot sign".to_owned())?;
        let kind = encode("urn:ietf:params:oauth:grant-type:jwt-bearer");
        let signature = URL_SAFE_NO_PAD.encode(signature);
        Ok((
            url,
            Some(format!("grant_type={kind}&assertion={text}.{signature}")),
        ))
    }
}

impl Tokens {
    /// Those that Google's own clients would find.
    pub(super) fn find() -> Result<Self, String> {
        let named = env::var_os("GOOGLE_APPLICATION_CREDENTIALS").filter(|path| !path.is_empty());
        let usual = || {
            let home = PathBuf::from(env::var_os("HOME")?);
            let path = home.join(".config/gcloud/application_default_credentials.json");
            path.exists().then_some(path)
        };
        let source = match named.map(PathBuf::from).or_else(usual) {
            None => Source::Machine,
            Some(path) => {
                let failed = |why: String| format!("{}: {why}", path.display());
                let text = fs::read_to_string(&path).map_err(|error| failed(error.to_string()))?;
                Source::read(&text).map_err(failed)?
            }
        };
        let client = HttpClient::new(&HttpClientArguments {
            // The machine is asked through no proxy.
            proxy_from_environment: !matches!(source, Source::Machine),
            ..HttpClientArguments::default()
        });
        Ok(Self {
            source,
            client: client?,
            kept: Mutex::default(),
        })
    }

    /// A token that is good now.
    pub(super) async fn get(&self) -> Result<Arc<str>, String> {
        let mut kept = self.kept.lock().await;
        if let Some((token, until)) = &*kept
            && Instant::now() < *until
        {
            return Ok(token.clone());
        }
        let asked = self.ask().await;
        let answer = asked.map_err(|why| format!("no token from Google: {why}"))?;
        let token: Arc<str> = answer.access_token.into();
        let lifetime = Duration::from_secs(answer.expires_in).saturating_sub(MARGIN);
        *kept = Some((token.clone(), Instant::now() + lifetime));
        Ok(token)
    }

    async fn ask(&self) -> Result<Answer, String> {
        let (address, form) = self.source.question(SystemTime::now())?;
        let url: Uri = address
            .parse()
            .map_err(|_| format!("{address} is no URL"))?;
        let answer = match form {
            Some(form) => {
                let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
                let headers = HeaderMap::from_iter([(CONTENT_TYPE, kind)]);
                let asked = self.client.post_whole(
                    &url,
                    &headers,
                    Bytes::from(form),
                    TIMEOUT,
                    RESPONSE_BYTES_MAX,
                );
                asked.await?
            }
            None => {
                let flavor = HeaderName::from_static("metadata-flavor");
                let headers = HeaderMap::from_iter([(flavor, HeaderValue::from_static("Google"))]);
                let asked = self
                    .client
                    .get_whole(&url, &headers, TIMEOUT, RESPONSE_BYTES_MAX);
                asked.await?
            }
        };
        let status = answer.status();
        match serde_json::from_slice(answer.body()) {
            Ok(answer) if status.is_success() => Ok(answer),
            _ => Err(format!("{address} answers {status}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_say_who_we_are() {
        let user = r#"{"type": "authorized_user", "client_id": "a", "client_secret": "b c",
                       "refresh_token": "d"}"#;
        let user = Source::read(user).unwrap();
        let (url, form) = user.question(UNIX_EPOCH).unwrap();
        let expected = "grant_type=refresh_token&client_id=a&client_secret=b%20c&refresh_token=d";
        assert_eq!((url, form.as_deref()), (TOKEN_URL, Some(expected)));
        for bad in [
            "{}",
            r#"{"type": "external_account"}"#,
            r#"{"type": "service_account", "client_email": "a", "private_key": "b"}"#,
        ] {
            assert!(Source::read(bad).is_err(), "{bad}");
        }
    }
}
