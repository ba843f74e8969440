//! Posts bodies with the settings of a `client` block.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use data_encoding::BASE64;
use engine::{
    batch::{Codec, offload},
    delivery::{BackendAddress, DeliveryVerdict, ExportRequest, RetryCause, basic_user, classify},
    graph::ComponentError,
    net::{
        client::{BackendResponse, PooledClient, USER_AGENT},
        tls::ClientTls,
    },
};
use http::{HeaderMap, HeaderValue, Method, Uri, header};
use otelcol_shared::{
    AuthHandler, ClientAuth, ClientAuthError,
    blocks::{header_map, limit, ready},
    request::http_request,
};
use protos::Signal;
use support::{ArgumentError, blocks::user};
use syntax::Secret;
use url::Url;

use crate::{exporter::otlphttp::HttpClientBlock, outcomes::busy};

/// How much of a response is searched and quoted for an error message.
const ERROR_BYTES_MAX: usize = 512;

/// A client for one or more equivalent URLs, which it uses in turn.
pub(crate) struct PostClient {
    client: PooledClient,
    tls: Option<Arc<ClientTls>>,
    /// Each URL, with the `Authorization` header for the credentials that it contained.
    urls: Vec<(Uri, Option<HeaderValue>)>,
    next_url: AtomicUsize,
    pub(crate) headers: HeaderMap,
    auth: Option<Arc<dyn ClientAuth>>,
    compression: (Codec, Option<i32>),
    pub(crate) timeout: Duration,
}

impl PostClient {
    pub(crate) fn first_url(&self) -> Option<&Uri> {
        self.urls.first().map(|(url, _)| url)
    }

    /// The address of the tables or indexes with these names.
    pub(crate) fn address(&self, names: Vec<String>) -> BackendAddress {
        let address = BackendAddress::new(self.urls.iter().map(|(url, _)| url.clone()), names);
        let logins = self.urls.iter().map(|(_, login)| login);
        with_account(address, logins, &self.headers, self.auth.as_deref())
    }

    pub(crate) fn new(
        block: &HttpClientBlock,
        urls: &[Url],
        content_type: &'static str,
    ) -> Result<Self, ComponentError> {
        let mut parsed = Vec::new();
        for url in urls {
            let uri: Uri = user::split(url.as_str()).0.parse()?;
            parsed.push((uri, user::authorization(url.as_str())));
        }

        let mut headers = header_map(&block.headers)?;
        let uris: Vec<&Uri> = parsed.iter().map(|(uri, _)| uri).collect();
        let settings = block.settings(&uris, &headers)?;
        let codec = block.compression.for_http();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        headers.remove(header::CONTENT_ENCODING);
        if let Some(name) = codec.content_encoding() {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static(name));
        }
        headers
            .entry(header::USER_AGENT)
            .or_insert(HeaderValue::from_static(USER_AGENT));

        let params = block.compression_params.as_ref();
        let level = params.map(|params| block.compression.check_level(params.level));
        Ok(Self {
            tls: settings.dial.tls.clone(),
            client: PooledClient::new(settings),
            urls: parsed,
            next_url: AtomicUsize::new(0),
            headers,
            auth: block.auth.as_ref().map(AuthHandler::client).transpose()?,
            compression: (codec, level.transpose()?),
            timeout: limit(block.timeout),
        })
    }

    /// Sets the `Authorization` header from the value of `argument`, unless that is empty.
    pub(crate) fn authorize(
        &mut self,
        argument: &'static str,
        scheme: &str,
        token: Option<&Secret>,
    ) -> Result<(), ArgumentError> {
        // A token that was read from a file usually ends with a line break.
        let token = token.map_or("", Secret::expose).trim();
        if !token.is_empty() {
            let mut value = header_value(argument, &format!("{scheme} {token}"))?;
            value.set_sensitive(true);
            self.headers.insert(header::AUTHORIZATION, value);
        }
        Ok(())
    }

    /// Uses basic authentication, unless `user` is empty.
    pub(crate) fn authorize_user(
        &mut self,
        user: &str,
        password: Option<&Secret>,
    ) -> Result<(), ArgumentError> {
        let pair = format!("{user}:{}", password.map_or("", Secret::expose));
        let token = (!user.is_empty()).then(|| Secret::new(BASE64.encode(pair.as_bytes())));
        self.authorize("password", "Basic", token.as_ref())
    }

    pub(crate) fn ready(&self) -> Result<(), ComponentError> {
        ready(self.tls.as_ref())
    }

    /// Posts a body to the next URL that accepts a connection.
    pub(crate) async fn post(
        &self,
        request: &ExportRequest,
        body: Bytes,
    ) -> Result<BackendResponse, DeliveryVerdict> {
        self.post_with(request, &self.headers, "", body).await
    }

    /// Like [`Self::post`], with other headers. `url_suffix` adds encoded query parameters.
    pub(crate) async fn post_with(
        &self,
        request: &ExportRequest,
        headers: &HeaderMap,
        url_suffix: &str,
        body: Bytes,
    ) -> Result<BackendResponse, DeliveryVerdict> {
        let compression = self.compression;
        let compressed = offload(body.len(), move || match compression {
            (Codec::Identity, _) => body,
            (codec, None) => codec.compress(&body),
            (codec, Some(level)) => codec.compress_at(&body, level),
        });
        let body = compressed.await.map_err(busy)?;
        let first = self.next_url.fetch_add(1, Ordering::Relaxed) % self.urls.len();
        let mut index = first;
        loop {
            let (url, user) = &self.urls[index];
            let url: Uri = format!("{url}{url_suffix}").parse().map_err(busy)?;
            let result = self
                .post_to(&url, user.as_ref(), request, headers.clone(), body.clone())
                .await;
            index = (index + 1) % self.urls.len();
            let cause = result.as_ref().err().and_then(DeliveryVerdict::retry_cause);
            if index == first || cause != Some(RetryCause::Unreachable) {
                return result;
            }
        }
    }

    /// Posts an uncompressed body to another path of the first URL's server, with the same cookies.
    pub(crate) async fn query(
        &self,
        url: &Uri,
        request: &ExportRequest,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<BackendResponse, DeliveryVerdict> {
        headers.remove(header::CONTENT_ENCODING);
        self.post_to(url, self.urls[0].1.as_ref(), request, headers, body)
            .await
    }

    async fn post_to(
        &self,
        url: &Uri,
        user: Option<&HeaderValue>,
        request: &ExportRequest,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<BackendResponse, DeliveryVerdict> {
        let unready = |error: ClientAuthError| DeliveryVerdict::unready(error.to_string());
        if let Some(auth) = &self.auth {
            auth.apply(&request.metadata, &mut headers)
                .map_err(unready)?;
            if let Some(signer) = auth.signer() {
                let signature = signer.sign(url, &headers, &body).await;
                headers.extend(signature.map_err(unready)?);
            }
        }
        if let Some(user) = user {
            headers
                .entry(header::AUTHORIZATION)
                .or_insert_with(|| user.clone());
        }

        let response = self.client.send(
            http_request(Method::POST, url.clone(), headers, body),
            self.timeout,
        );
        let response = response
            .await
            .map_err(|error| DeliveryVerdict::no_response(&error))?;
        if let Some(auth) = &self.auth
            && response.status == http::StatusCode::UNAUTHORIZED
        {
            auth.report_rejection();
        }
        Ok(response)
    }
}

/// Adds the tenant and the user of a client to its address. `url_logins` are the `Authorization` headers
/// for the credentials in its URLs.
pub(crate) fn with_account<'a>(
    mut address: BackendAddress,
    url_logins: impl IntoIterator<Item = &'a Option<HeaderValue>>,
    headers: &HeaderMap,
    auth: Option<&dyn ClientAuth>,
) -> BackendAddress {
    let logins = url_logins.into_iter().flatten();
    let mut users: Vec<_> = logins
        .filter_map(|login| basic_user(login.to_str().ok()?))
        .collect();
    users.dedup();
    address.set_user(users.join(","));
    address.set_headers(headers);
    if let Some(auth) = auth {
        auth.add_to_address(&mut address);
    }
    address
}

pub(crate) fn header_value(
    argument: &'static str,
    text: &str,
) -> Result<HeaderValue, ArgumentError> {
    HeaderValue::from_str(text)
        .map_err(|_| ArgumentError::new(argument, "is not a valid HTTP header value"))
}

/// The client headers that a block's authentication reads.
pub(crate) fn context_keys(block: &HttpClientBlock) -> Vec<String> {
    let auth = block.auth.as_ref().and_then(|auth| auth.client().ok());
    auth.map_or_else(Vec::new, |auth| auth.context_keys())
}

/// The status and the start of the body, or the title of a web page, on one line.
pub(crate) fn describe_response(response: &BackendResponse) -> String {
    let text = if is_page(response) {
        classify::html::page_text(&response.body)
    } else {
        let body = String::from_utf8_lossy(&response.body);
        transport::secrets::hide_and_truncate(&body, ERROR_BYTES_MAX)
    };
    let text = text.replace(char::is_control, " ");

    match text.trim() {
        "" => format!("HTTP status {}", response.status),
        text => format!("HTTP status {}: {text}", response.status),
    }
}

/// Whether a response comes from a login page or a proxy instead of the store's API.
fn is_page(response: &BackendResponse) -> bool {
    let start = &response.body[..response.body.len().min(ERROR_BYTES_MAX)];
    let (text, ..) = encoding_rs::UTF_8.decode(start);
    let text = text.trim_start().to_ascii_lowercase();
    text.starts_with('<') && (text.contains("<html") || text.contains("<!doctype"))
}

/// Classifies a response by its status. Error messages have a meaning only to their own store.
pub(crate) fn check_status(response: &BackendResponse) -> Result<(), DeliveryVerdict> {
    if response.status.is_success() {
        if is_page(response) {
            let message =
                "the endpoint responded with a web page; check its port and path".to_owned();
            return Err(DeliveryVerdict::denied(message));
        }
        return Ok(());
    }

    let message = describe_response(response);
    let by_status = classify::http(Signal::Logs, response.status, &response.headers, &[]);
    // The Collector's exporters for these stores retry a 5xx.
    Err(
        match classify::retry_server_errors(response.status, by_status) {
            DeliveryVerdict::Rejected(_) if is_page(response) => {
                DeliveryVerdict::retry(RetryCause::Forbidden, None, message)
            }
            DeliveryVerdict::Rejected(_) if !response.body.starts_with(classify::NO_TLS_WORDS) => {
                DeliveryVerdict::rejected("invalid", message)
            }
            DeliveryVerdict::Retry { cause, after, .. } => {
                DeliveryVerdict::retry(cause, after, message)
            }
            DeliveryVerdict::TooLarge { after, .. } => DeliveryVerdict::TooLarge { after, message },
            _ => DeliveryVerdict::denied(message),
        },
    )
}

/// Like [`check_status`], for an API whose client errors concern the request and never its data.
pub(crate) fn check_request_status(response: &BackendResponse) -> Result<(), DeliveryVerdict> {
    check_status(response).map_err(|verdict| match verdict {
        DeliveryVerdict::Rejected(rejection) => DeliveryVerdict::denied(rejection.message),
        verdict => verdict,
    })
}
