//! An export over HTTP/1.1.

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::SendRequest;

use super::{ClientTarget, PreparedBody, RESPONSE_BYTES_MAX, SendOutcome, TENANT_HEADER};
use crate::BodyEncoding;

pub(super) async fn send_request(
    sender: &mut SendRequest<Full<Bytes>>,
    target: &ClientTarget,
    prepared: &PreparedBody,
) -> SendOutcome {
    let mut request = Request::post(prepared.signal.http_path())
        .header(header::HOST, &target.address)
        .header(header::CONTENT_TYPE, "application/x-protobuf");
    if prepared.encoding != BodyEncoding::Identity {
        request = request.header(header::CONTENT_ENCODING, prepared.encoding.as_str());
    }
    if let Some(credentials) = &target.authorization {
        request = request.header(header::AUTHORIZATION, credentials);
    }
    if let Some(tenant) = &target.tenant {
        request = request.header(TENANT_HEADER, tenant);
    }

    let request = match request.body(Full::new(prepared.body())) {
        Ok(request) => request,
        Err(error) => {
            return SendOutcome::Refused {
                reason: format!("build the request: {error}"),
            };
        }
    };

    // The connection task may not have finished the previous exchange yet.
    if let Err(error) = sender.ready().await {
        let reason = format!("await the connection: {error}");
        return SendOutcome::Retryable {
            delay: None,
            reason,
            sent: false,
        };
    }
    let response = match sender.send_request(request).await {
        Ok(response) => response,
        Err(error) => {
            return SendOutcome::Lost {
                reason: format!("await the response: {error}"),
            };
        }
    };

    let (head, body) = response.into_parts();
    match Limited::new(body, RESPONSE_BYTES_MAX).collect().await {
        Ok(body) => SendOutcome::from_http(head.status.as_u16(), &head.headers, &body.to_bytes()),
        Err(error) => SendOutcome::Lost {
            reason: format!("read the response: {error}"),
        },
    }
}
