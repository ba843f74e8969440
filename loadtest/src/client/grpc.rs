//! Sends an export request over gRPC.

use bytes::Bytes;
use http::{HeaderMap, Request, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http2::SendRequest;

use super::{ClientTarget, HEADROOM, PreparedBody, RESPONSE_BYTES_MAX, SendOutcome, TENANT_HEADER};
use crate::{BodyEncoding, Error};

pub(super) async fn send_request(
    sender: &mut SendRequest<Full<Bytes>>,
    target: &ClientTarget,
    prepared: &PreparedBody,
) -> SendOutcome {
    let uri = format!("http://{}{}", target.address, prepared.signal.grpc_path());
    let mut request = Request::post(uri)
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers");
    if prepared.encoding != BodyEncoding::Identity {
        request = request.header("grpc-encoding", prepared.encoding.as_str());
    }
    if let Some(credentials) = &target.authorization {
        request = request.header(header::AUTHORIZATION, credentials);
    }
    if let Some(tenant) = &target.tenant {
        request = request.header(TENANT_HEADER, tenant);
    }

    let request = match request.body(Full::new(prepared.frame.clone())) {
        Ok(request) => request,
        Err(error) => {
            return SendOutcome::Refused {
                reason: format!("build the request: {error}"),
            };
        }
    };

    let response = match sender.send_request(request).await {
        Ok(response) => response,
        Err(error) => {
            return SendOutcome::Lost {
                reason: format!("await the response: {error}"),
            };
        }
    };
    let (head, body) = response.into_parts();
    let body = match Limited::new(body, RESPONSE_BYTES_MAX).collect().await {
        Ok(body) => body,
        Err(error) => {
            return SendOutcome::Lost {
                reason: format!("read the response: {error}"),
            };
        }
    };
    let trailers = body.trailers().cloned().unwrap_or_default();

    let Some((status, headers)) = [&trailers, &head.headers]
        .into_iter()
        .find_map(|map| Some((status_of(map)?, map)))
    else {
        return SendOutcome::Lost {
            reason: format!("no grpc status, http status {}", head.status),
        };
    };
    let frame = body.to_bytes();
    match decode_frame(&head.headers, &frame) {
        Ok(message) => SendOutcome::from_grpc(status, headers, &message),
        Err(error) => SendOutcome::Lost {
            reason: format!("read the response: {error}"),
        },
    }
}

/// The decompressed message in a frame. Go servers respond in the request's encoding.
fn decode_frame(headers: &HeaderMap, frame: &Bytes) -> Result<Bytes, Error> {
    let message = frame.slice(frame.len().min(HEADROOM)..);
    if frame.first() != Some(&1) {
        return Ok(message);
    }
    let name = headers
        .get("grpc-encoding")
        .and_then(|name| name.to_str().ok());
    let encoding: BodyEncoding = name.unwrap_or_default().parse()?;
    Ok(encoding.decompress(&message)?.into())
}

fn status_of(headers: &HeaderMap) -> Option<i32> {
    headers.get("grpc-status")?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decompresses_response() {
        let mut headers = HeaderMap::new();
        headers.insert("grpc-encoding", "gzip".parse().unwrap());
        let compressed = BodyEncoding::Gzip.compress(b"words").unwrap();
        for (flag, body) in [(1, &compressed[..]), (0, b"words")] {
            let frame = [&[flag, 0, 0, 0, body.len() as u8], body].concat();
            assert_eq!(decode_frame(&headers, &frame.into()).unwrap(), "words");
        }
    }
}
