//! Handles profile ingestion requests.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use decoders::pyroscope_query::parse_ingest;
use engine::{
    batch::{
        Batch, BatchContext, Codec, LabeledProfile, Payload, ProfileContent, PyroscopePayload,
        Refusal, Tenant, offload,
    },
    ingest::AcceptedBatch,
    net::{grpc, reservation::RequestReservation},
};
use http::{
    HeaderMap, HeaderName, HeaderValue, Response,
    header::{CONTENT_ENCODING, CONTENT_TYPE},
    request::Parts,
};
use http_body_util::Either;
use hyper::body::Incoming;
use support::{blocks::http_server::HttpRequestHandler, push_ingest::PushIngest};

use super::{
    protocol::{Body, PushProtocol},
    push::{self, DecodedPush, PushEncoding},
};
use crate::labels::{self, with_service};

/// Maximum compressed body size. A JFR recording of a few minutes is about 10 MB.
const BODY_BYTES_MAX: u64 = 64 << 20;

/// The request handler.
#[derive(Debug)]
pub(super) struct IngestService {
    pub(super) push_ingest: PushIngest,
}

impl HttpRequestHandler<Body> for IngestService {
    async fn respond(&self, head: &Parts, body: Incoming) -> Response<Body> {
        let protocol = match PushProtocol::from_request(head) {
            Ok(protocol) => protocol,
            Err(response) => return response.map(Either::Left),
        };
        match self.ingest_request(head, protocol, body).await {
            Ok(()) => protocol.succeed(),
            Err(refusal) => protocol.refuse(&refusal),
        }
    }
}

impl IngestService {
    /// Ingests the profiles of a request.
    ///
    /// # Errors
    /// If one of them is refused; the others are still accepted, as in Pyroscope.
    async fn ingest_request(
        &self,
        head: &Parts,
        protocol: PushProtocol,
        body: Incoming,
    ) -> Result<(), Refusal> {
        let sender = self.push_ingest.identify(head).await?;
        let tenant = sender.tenant.clone();
        let read = match protocol {
            PushProtocol::Ingest => self.ingest(&tenant, head, body).await,
            PushProtocol::Connect(encoding) => {
                self.connect(&tenant, encoding, &head.headers, body).await
            }
            PushProtocol::Grpc | PushProtocol::GrpcWeb => {
                self.grpc(&tenant, &head.headers, body).await
            }
        };
        let DecodedPush {
            profiles,
            has_times,
            reservation,
        } = read.map_err(|refusal| self.push_ingest.refused(&tenant, refusal))?;

        let mut valid = Vec::with_capacity(profiles.len());
        let mut fault = None;
        for profile in profiles {
            match profile {
                Ok(profile) => valid.push(profile),
                Err(refusal) => {
                    let refusal = self.push_ingest.refused(&tenant, refusal);
                    fault.get_or_insert(refusal.message.into_owned());
                }
            }
        }

        let mut accepted = AcceptedBatch::default();
        if !valid.is_empty() {
            let context = BatchContext {
                tenant,
                reservation: reservation.keep(),
                is_dated: has_times,
                ..BatchContext::default()
            };
            let payload = Payload::Pyroscope(PyroscopePayload::new(valid));
            accepted = self
                .push_ingest
                .submit(&sender, Batch { context, payload })
                .await?;
        } else if fault.is_none() {
            let refusal = Refusal::invalid("empty", "the push request has no profiles");
            return Err(self.push_ingest.refused(&tenant, refusal));
        }

        match fault.or(accepted.message) {
            None => Ok(()),
            Some(message) => Err(Refusal::invalid("rejected", message)),
        }
    }

    async fn connect(
        &self,
        tenant: &Tenant,
        encoding: PushEncoding,
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<DecodedPush, Refusal> {
        let codec = header_codec(headers, CONTENT_ENCODING, Codec::from_content_encoding)?;
        let (body, reservation) = self.push_ingest.read(tenant, body, BODY_BYTES_MAX).await?;
        self.push(encoding, codec, body, reservation).await
    }

    async fn grpc(
        &self,
        tenant: &Tenant,
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<DecodedPush, Refusal> {
        let codec = header_codec(headers, grpc::ENCODING, Codec::from_grpc_encoding)?;
        let (mut pace, mut reservation) = self.push_ingest.open(tenant, body);
        let (codec, message) =
            grpc::read_message(&mut pace, codec, BODY_BYTES_MAX, &mut reservation).await?;
        self.push(PushEncoding::Protobuf, codec, message, reservation)
            .await
    }

    /// Parses a push API request.
    async fn push(
        &self,
        encoding: PushEncoding,
        codec: Codec,
        body: Bytes,
        reservation: RequestReservation,
    ) -> Result<DecodedPush, Refusal> {
        let memory = self.push_ingest.memory().clone();
        let read = offload(body.len(), move || {
            push::read_request(encoding, codec, &body, reservation, &memory)
        });
        let not_read = |error| {
            let message = format!("failed to read the push request: {error}");
            Refusal::unavailable("not_read", message)
        };
        read.await.map_err(not_read)?
    }

    async fn ingest(
        &self,
        tenant: &Tenant,
        head: &Parts,
        body: Incoming,
    ) -> Result<DecodedPush, Refusal> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default().as_secs();
        let query = parse_ingest(head.uri.query().unwrap_or_default(), now);
        let named = labels::parse_name(&query.name).and_then(|labels| {
            labels::check_size(labels.iter())?;
            Ok(labels)
        });
        let labels = named.map_err(|why| {
            let message = format!("invalid name parameter: {why}");
            Refusal::invalid("invalid_labels", message)
        })?;

        let content_type = head.headers.get(CONTENT_TYPE);
        let content_type = content_type.and_then(|value| value.to_str().ok());
        let content_type = content_type.unwrap_or_default().to_owned();
        let (body, reservation) = self.push_ingest.read(tenant, body, BODY_BYTES_MAX).await?;

        let profile = LabeledProfile {
            labels: with_service(labels),
            content: ProfileContent::Ingest {
                query: query.rest,
                content_type,
                body,
            },
        };
        Ok(DecodedPush {
            profiles: vec![Ok(profile)],
            has_times: query.has_time,
            reservation,
        })
    }
}

/// Returns the compression codec that a header specifies.
///
/// # Errors
/// If the encoding is not supported.
fn header_codec(
    headers: &HeaderMap,
    name: HeaderName,
    known: fn(&str) -> Option<Codec>,
) -> Result<Codec, Refusal> {
    let encoding = headers.get(&name).map_or(Ok(""), HeaderValue::to_str);
    let encoding = encoding.unwrap_or("?");
    known(encoding).ok_or_else(|| {
        let message = format!("{name} {encoding:?} is not supported; use gzip");
        Refusal::invalid("unsupported", message)
    })
}
