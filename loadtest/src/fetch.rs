//! A minimal HTTP client for probes, metrics and single pushes.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, time::timeout};

use crate::{Error, error::ErrorContext};

/// The response size limit, which is above any metrics page under test.
const BODY_BYTES_MAX: usize = 64 << 20;

/// The timeout of the whole request.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the status and body of `http://{address}{path}`.
pub async fn get(address: &str, path: &str) -> Result<(u16, String), Error> {
    get_within(address, path, TIMEOUT).await
}

/// Like [`get`], with another timeout.
pub async fn get_within(
    address: &str,
    path: &str,
    limit: Duration,
) -> Result<(u16, String), Error> {
    let operation = || format!("get http://{address}{path}");
    timeout(limit, send(address, Request::get(path), Vec::new()))
        .await
        .context(operation)?
        .context(operation)
}

/// Posts a body to `http://{address}{path}`, and returns the status and body of the response.
pub(crate) async fn post(
    address: &str,
    path: &str,
    content_type: &str,
    body: Vec<u8>,
) -> Result<(u16, String), Error> {
    let operation = || format!("post to http://{address}{path}");
    let request = Request::post(path).header(header::CONTENT_TYPE, content_type);
    timeout(TIMEOUT, send(address, request, body))
        .await
        .context(operation)?
        .context(operation)
}

/// Returns the sum of all series of a metric at `address`, or 0 if there are none.
pub async fn metric(address: &str, name: &str) -> Result<f64, Error> {
    let (status, text) = get(address, "/metrics").await?;
    if status != 200 {
        return Err(Error::new(format!(
            "http://{address}/metrics returned {status}"
        )));
    }
    Ok(sum_metric(&text, name))
}

/// Returns the sum of all series of a metric on a metrics page.
pub fn sum_metric(page: &str, name: &str) -> f64 {
    let lines = page.lines().filter_map(|line| line.strip_prefix(name));
    let values = lines.filter(|rest| rest.starts_with([' ', '{']));
    let values = values.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok());
    values.sum()
}

async fn send(
    address: &str,
    request: http::request::Builder,
    body: Vec<u8>,
) -> Result<(u16, String), Box<dyn std::error::Error + Send + Sync>> {
    let stream = TcpStream::connect(address).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = request
        .header(header::HOST, address)
        .body(Full::<Bytes>::from(body))?;
    let task = tokio::spawn(connection);
    let response = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX)
            .collect()
            .await?
            .to_bytes();
        Ok((
            head.status.as_u16(),
            String::from_utf8_lossy(&body).into_owned(),
        ))
    };
    let response = response.await;
    task.abort();
    response
}
