//! Credentials of HTTP probes. Files are read for each probe, so changes take effect immediately.

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, header};
use http_body_util::Full;
use serde::Deserialize;
use syntax::Secret;
use url::{Url, form_urlencoded};

use super::{
    super::{address, report::Report, settings::secret_or_file},
    body,
    connection::Dialer,
    settings::{HttpSettings, OAuth2},
};

/// Maximum size of a token response.
const TOKEN_BYTES: u64 = 1 << 20;

/// Builds the `Authorization` header, if credentials are configured.
///
/// # Errors
/// Fails if a file cannot be read or the token request fails.
pub(super) async fn authorization(
    settings: &HttpSettings,
    agent: &HeaderValue,
) -> Result<Option<HeaderValue>, String> {
    if let Some(given) = &settings.basic_auth {
        let name = secret_or_file(&Secret::new(&*given.username), &given.username_file)?;
        let password = secret_or_file(&given.password, &given.password_file)?;
        return basic(name.expose(), password.expose()).map(Some);
    }
    if let Some(given) = &settings.authorization {
        let kind = match given.kind.trim() {
            "" => "Bearer",
            kind => kind,
        };
        let credentials = secret_or_file(&given.credentials, &given.credentials_file)?;
        return header(kind, credentials.expose()).map(Some);
    }
    if let Some(client) = &settings.oauth2 {
        let token = token(client, agent).await;
        let token =
            token.map_err(|why| format!("oauth2: failed to get a token from token_url: {why}"))?;
        return header("Bearer", &token).map(Some);
    }
    let token = secret_or_file(&settings.bearer_token, &settings.bearer_token_file)?;
    match token.expose() {
        "" => Ok(None),
        token => header("Bearer", token).map(Some),
    }
}

pub(super) fn basic(name: &str, password: &str) -> Result<HeaderValue, String> {
    header(
        "Basic",
        &BASE64_STANDARD.encode(format!("{name}:{password}")),
    )
}

fn header(kind: &str, credentials: &str) -> Result<HeaderValue, String> {
    let value = HeaderValue::from_str(&format!("{kind} {credentials}"));
    let mut value =
        value.map_err(|_| "the credentials are not a valid HTTP header value".to_owned())?;
    value.set_sensitive(true);
    Ok(value)
}

/// An OAuth 2.0 token response.
#[derive(Deserialize)]
struct Token {
    access_token: String,
}

/// Fetches a token. Client credentials are sent in a header first, and in the form if that fails.
async fn token(client: &OAuth2, agent: &HeaderValue) -> Result<String, String> {
    let secret = secret_or_file(&client.client_secret, &client.client_secret_file)?;
    let (id, secret) = (&*client.client_id, secret.expose());
    let encoded =
        |text: &str| -> String { form_urlencoded::byte_serialize(text.as_bytes()).collect() };
    let authorization = basic(&encoded(id), &encoded(secret))?;
    let first = request_token(client, agent, form(client, &[]), Some(authorization)).await;
    if first.is_ok() {
        return first;
    }
    let own = [("client_id", id), ("client_secret", secret)];
    request_token(client, agent, form(client, &own), None).await
}

fn form(client: &OAuth2, own: &[(&str, &str)]) -> String {
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.append_pair("grant_type", "client_credentials");
    if !client.scopes.is_empty() {
        form.append_pair("scope", &client.scopes.join(" "));
    }
    form.extend_pairs(&client.endpoint_params);
    form.extend_pairs(own);
    form.finish()
}

async fn request_token(
    client: &OAuth2,
    agent: &HeaderValue,
    form: String,
    authorization: Option<HeaderValue>,
) -> Result<String, String> {
    let url: Url = client
        .token_url
        .parse()
        .map_err(|_| "invalid URL".to_owned())?;
    let mut request = Request::new(Full::new(Bytes::from(form)));
    *request.method_mut() = Method::POST;
    let headers = request.headers_mut();
    let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
    headers.insert(header::CONTENT_TYPE, kind);
    headers.insert(header::USER_AGENT, agent.clone());
    if let Some(authorization) = authorization {
        headers.insert(header::AUTHORIZATION, authorization);
    }
    let host = url.host_str().unwrap_or_default();
    let addresses = address::lookup(host.trim_matches(['[', ']'])).await?;
    let dialer = Dialer {
        tls: &client.tls_config,
        proxy: client.proxy(),
        offers_http2: true,
    };
    let mut report = Report::default();
    let mut connection = dialer.open(&url, &addresses, host, &mut report).await?;
    let authority = super::authority(&url);
    let answer = connection.send(request, &url, &authority).await?;
    let status = answer.status();
    if !status.is_success() {
        return Err(format!("server returned HTTP status {status}"));
    }
    let body = body::read(answer.into_body(), "", TOKEN_BYTES, true).await;
    let token: Result<Token, _> = serde_json::from_slice(&body.text);
    let token = token.map_err(|_| "the response has no access_token".to_owned())?;
    Ok(token.access_token)
}
