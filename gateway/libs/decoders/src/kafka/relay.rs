//! The framing of requests and responses in a tunnel to a broker.

use std::{collections::HashMap, io};

use bytes::Buf;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::{
    API_VERSIONS, FIND_COORDINATOR, METADATA, PortOpener, malformed_response, rewrite_response,
};

/// The largest response that is rewritten, which is librdkafka's own limit.
const RESPONSE_BYTES_MAX: u64 = 100_000_000;

/// The API key and version of the requests whose responses are rewritten, by correlation ID.
pub type PendingRequests = Mutex<HashMap<i32, (i16, i16)>>;

/// Copies requests until a stream fails or ends. Records in `pending` the requests whose responses
/// must be rewritten.
pub async fn relay_requests(
    mut client: impl AsyncRead + Unpin,
    mut broker: impl AsyncWrite + Unpin,
    pending: &PendingRequests,
) -> io::Result<()> {
    loop {
        let length = client.read_u32().await?;
        let mut frame = (&mut client).take(length.into());
        let mut header = [0; 8];
        frame.read_exact(&mut header).await?;

        let mut fields = &header[..];
        let key = fields.get_i16();
        let version = fields.get_i16();
        if matches!(key, METADATA | FIND_COORDINATOR | API_VERSIONS) {
            pending.lock().insert(fields.get_i32(), (key, version));
        }

        broker.write_u32(length).await?;
        broker.write_all(&header).await?;
        tokio::io::copy(&mut frame, &mut broker).await?;
    }
}

/// Copies responses until a stream fails or ends, and rewrites the responses to `pending` requests.
pub async fn relay_responses(
    mut broker: impl AsyncRead + Unpin,
    mut client: impl AsyncWrite + Unpin,
    pending: &PendingRequests,
    open_port: PortOpener<'_>,
) -> io::Result<()> {
    loop {
        let length = broker.read_u32().await?;
        let mut frame = (&mut broker).take(length.into());
        let correlation_id = frame.read_i32().await?;

        let Some((key, version)) = pending.lock().remove(&correlation_id) else {
            client.write_u32(length).await?;
            client.write_i32(correlation_id).await?;
            tokio::io::copy(&mut frame, &mut client).await?;
            continue;
        };

        if frame.limit() > RESPONSE_BYTES_MAX {
            return Err(malformed_response());
        }
        let mut body = vec![0; frame.limit() as usize];
        frame.read_exact(&mut body).await?;
        let body = rewrite_response(key, version, &body, open_port)?;

        client
            .write_u32((size_of::<i32>() + body.len()) as u32)
            .await?;
        client.write_i32(correlation_id).await?;
        client.write_all(&body).await?;
        client.flush().await?;
    }
}
