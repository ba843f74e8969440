//! Opens connections on behalf of the `collectors` crate.

use std::sync::Arc;

use collectors::dial::{Dialer, Stream};
use engine::{
    graph::ComponentError,
    net::dial::{self, DialSettings},
};
use http::Uri;
use support::blocks::http_client::TlsConfig;
use tokio::net::UnixStream;

/// Creates a dialer for `host:port` addresses and Unix sockets. TCP connections use TLS if `tls` is
/// set.
///
/// # Errors
/// Fails if a TLS argument or file is invalid.
pub(super) fn build_dialer(tls: Option<&TlsConfig>) -> Result<Dialer, ComponentError> {
    Ok(create_dialer(DialSettings {
        tls: tls.map(|tls| tls.client(&[])).transpose()?,
        server_name: tls.and_then(TlsConfig::server_name),
        ..DialSettings::default()
    }))
}

/// Like [`build_dialer`], for certificates that are already loaded.
pub(super) fn create_dialer(settings: DialSettings) -> Dialer {
    let scheme = if settings.tls.is_some() {
        "https"
    } else {
        "http"
    };
    let dialer = Arc::new(dial::Dialer::new(settings));

    Dialer::new(move |address| {
        let address = address.to_owned();
        let dialer = dialer.clone();
        Box::pin(async move {
            if address.starts_with('/') {
                let stream = UnixStream::connect(&address).await;
                let stream =
                    stream.map_err(|error| format!("cannot connect to {address}: {error}"));
                return Ok(Box::new(stream?) as Stream);
            }
            let uri: Uri = format!("{scheme}://{address}/")
                .parse()
                .map_err(|_| format!("invalid address {address:?}: expected host:port"))?;
            Ok(Box::new(dialer.dial(&uri, None).await?) as Stream)
        })
    })
}
