//! The wire format of requests between nodes. Each is addressed to the component with the same ID
//! on the receiving node.

use std::{net::IpAddr, time::Duration};

use bytes::Bytes;
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint},
};
use tonic::{Code, Status};
use tonic_types::StatusExt;

use crate::{
    batch::{
        Codec, OtlpFrame, OtlpPayload, PeerRevision, Refusal, RefusalCause, RefusalKind,
        RequestMetadata, Signal, Tenant,
    },
    net::grpc,
};

/// The gRPC method that accepts peer requests.
pub(super) const METHOD: &str = "/corten.cluster.v1.PeerService/Take";

/// The causes that the routing node acts on, each with its number in a response. The others stay on
/// the owner: a node would otherwise withdraw from the ring because a peer is full.
const WIRE_CAUSES: [(RefusalCause, u32); 4] = [
    (RefusalCause::RingChanged, 1),
    (RefusalCause::NoPeerHandler, 2),
    (RefusalCause::OtherConfiguration, 3),
    (RefusalCause::UnknownRevision, 4),
];

/// The number of every cause that [`WIRE_CAUSES`] lacks.
const OTHER_CAUSE: u32 = 0;

/// A shard of a client request, or a handoff, for another node.
#[derive(Clone, Debug)]
pub struct PeerRequest {
    /// The component ID, which is the same on both nodes.
    pub component: String,
    /// The signal of the data.
    pub signal: Signal,
    /// The tenant of the data.
    pub tenant: Tenant,
    /// The client headers that the receiver retained.
    pub metadata: RequestMetadata,
    /// The client's address.
    pub client: Option<IpAddr>,
    /// The [fingerprint](super::OwnershipSnapshot::fingerprint) of the agreed ring by which metrics were routed.
    pub ring: Option<u64>,
    /// Set if the body is the frame of this OTLP shard, which may then travel compressed. The owner
    /// must validate it before use.
    pub otlp: Option<OtlpPayload>,
    /// The revision of data that has waited in the component's queue.
    pub revision: Option<PeerRevision>,
    /// The payload, in a format defined by the component.
    pub body: Bytes,
}

/// The result of a request that the owner has stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerAck {
    /// Number of items that were rejected permanently.
    pub rejected: u64,
    /// The reason for the rejection.
    pub message: Option<String>,
}

/// The field number of a request's body, which is written last.
const BODY: u32 = 5;

/// Capacity for the fields before the body: names, a tenant and a few headers.
const HEAD_BYTES: usize = 256;

/// The field number of a batch's requests.
const REQUESTS: u32 = 1;

/// The requests of one call.
#[derive(Clone, PartialEq, Message)]
struct WireBatch {
    #[prost(message, repeated, tag = "1")]
    requests: Vec<WireRequest>,
}

#[derive(Clone, PartialEq, Message)]
struct WireRequest {
    #[prost(string, tag = "1")]
    component: String,
    #[prost(string, tag = "2")]
    signal: String,
    #[prost(string, tag = "3")]
    tenant: String,
    #[prost(message, repeated, tag = "4")]
    metadata: Vec<WireHeader>,
    #[prost(bytes = "bytes", tag = "5")]
    body: Bytes,
    #[prost(string, tag = "6")]
    client: String,
    #[prost(fixed64, optional, tag = "7")]
    ring: Option<u64>,
    #[prost(message, optional, tag = "8")]
    otlp: Option<WireOtlp>,
    #[prost(message, optional, tag = "9")]
    revision: Option<PeerRevision>,
    /// Replaces `tenant`. A 0.3.0 node sends the mark of a local tenant only here.
    #[prost(string, optional, tag = "15")]
    local_tenant: Option<String>,
}

/// Describes an OTLP body.
#[derive(Clone, PartialEq, Message)]
struct WireOtlp {
    #[prost(uint64, tag = "1")]
    items: u64,
    #[prost(string, tag = "2")]
    codec: String,
    #[prost(uint64, tag = "3")]
    plain_length: u64,
}

#[derive(Clone, PartialEq, Message)]
struct WireHeader {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

/// One response per request, in the same order.
#[derive(Clone, PartialEq, Message)]
struct WireResponses {
    #[prost(message, repeated, tag = "1")]
    responses: Vec<WireResponse>,
    #[prost(string, optional, tag = "2")]
    shard_codec: Option<String>,
    /// Always set, because a 0.3.0 node compresses its calls only after it has read this.
    #[prost(bool, tag = "3")]
    accepts_zstd: bool,
}

/// An owner's response to one call.
#[derive(Debug, PartialEq)]
pub(super) struct CallResponse {
    pub(super) results: Vec<Result<PeerAck, Refusal>>,
    /// The codec in which the owner queues shards like these, if the call revealed it.
    pub(super) shard_codec: Option<Codec>,
}

#[derive(Clone, PartialEq, Message)]
struct WireResponse {
    #[prost(uint64, tag = "1")]
    rejected: u64,
    #[prost(string, tag = "2")]
    message: String,
    /// A gRPC status code; 0 if the request was stored.
    #[prost(int32, tag = "3")]
    code: i32,
    /// The delay before a retry.
    #[prost(uint64, optional, tag = "4")]
    retry_after_milliseconds: Option<u64>,
    /// The number of a refusal's cause. It is written even if it is 0, because a 0.3.0 node
    /// otherwise searches the message, which can quote a client's data.
    #[prost(uint32, optional, tag = "5")]
    cause: Option<u32>,
}

/// Encodes a batch as a list of buffers, without copying the bodies.
pub(super) fn encode_requests(requests: Vec<PeerRequest>) -> Vec<Bytes> {
    let parts = |request: PeerRequest| {
        let (start, body) = request.encode();
        let mut head = Vec::with_capacity(HEAD_BYTES);
        encode_key(REQUESTS, WireType::LengthDelimited, &mut head);
        encode_varint((start.len() + body.len()) as u64, &mut head);
        head.extend_from_slice(&start);
        [head.into(), body]
    };
    requests.into_iter().flat_map(parts).collect()
}

/// Decodes a batch, with one result per request. Bodies are neither copied nor validated.
///
/// # Errors
///
/// If the batch itself is malformed.
pub(super) fn decode_requests(bytes: Bytes) -> Result<Vec<Result<PeerRequest, Refusal>>, Refusal> {
    let batch = WireBatch::decode(bytes).map_err(|error| decode_refusal(error.to_string()))?;
    Ok(batch.requests.into_iter().map(PeerRequest::read).collect())
}

pub(super) fn decode_refusal(cause: String) -> Refusal {
    let message = format!("failed to decode the peer request: {cause}");
    Refusal::unavailable("peer", message)
}

impl WireOtlp {
    fn read(self, signal: Signal, bytes: Bytes) -> Result<OtlpPayload, Refusal> {
        let (Some(otlp_signal), Ok(codec)) = (signal.otlp(), self.codec.parse::<Codec>()) else {
            let cause = format!(
                "unsupported shard of {signal} with compression {:?}",
                self.codec
            );
            return Err(decode_refusal(cause));
        };
        let frame = OtlpFrame {
            codec,
            bytes,
            plain_length: self.plain_length,
        };
        Ok(OtlpPayload::shard_from_frame(
            otlp_signal,
            self.items,
            frame,
        ))
    }
}

impl PeerRequest {
    /// No component has this ID, so members refuse a ping at once.
    pub(super) fn ping() -> Self {
        Self::empty("ping")
    }

    /// A request that carries no data.
    pub fn empty(handler: &str) -> Self {
        Self {
            component: handler.to_owned(),
            signal: Signal::Logs,
            tenant: Tenant::default(),
            metadata: RequestMetadata::default(),
            client: None,
            ring: None,
            otlp: None,
            revision: None,
            body: Bytes::new(),
        }
    }

    /// Compresses an OTLP shard as a queue with this codec would.
    pub(super) async fn compress_shard(&mut self, codec: Codec) {
        if let Some(otlp) = &mut self.otlp {
            let frame = otlp.frame_for_queue(codec, false).await;
            self.body = frame.bytes.clone();
            *otlp = OtlpPayload::shard_from_frame(otlp.signal(), otlp.items(), frame);
        }
    }

    /// The uncompressed size of the body.
    pub(super) fn plain_length(&self) -> u64 {
        let otlp = self.otlp.as_ref();
        otlp.map_or(self.body.len() as u64, |otlp| otlp.frame().plain_length)
    }

    /// Returns the encoded fields before the body, and the body.
    fn encode(self) -> (Vec<u8>, Bytes) {
        let header = |(name, value): (&str, &str)| WireHeader {
            name: name.to_owned(),
            value: value.to_owned(),
        };
        let wire = WireRequest {
            component: self.component,
            signal: self.signal.to_string(),
            tenant: self.tenant.as_str().to_owned(),
            local_tenant: None,
            metadata: self.metadata.iter().map(header).collect(),
            ring: self.ring,
            otlp: self.otlp.map(|otlp| WireOtlp {
                items: otlp.items(),
                codec: otlp.frame().codec.as_str().to_owned(),
                plain_length: otlp.frame().plain_length,
            }),
            revision: self.revision,
            // prost omits an empty field.
            body: Bytes::new(),
            client: self
                .client
                .map(|client| client.to_string())
                .unwrap_or_default(),
        };
        let mut head = wire.encode_to_vec();
        encode_key(BODY, WireType::LengthDelimited, &mut head);
        encode_varint(self.body.len() as u64, &mut head);
        (head, self.body)
    }

    fn read(wire: WireRequest) -> Result<Self, Refusal> {
        let signal = wire.signal.parse::<Signal>();
        let signal = signal.map_err(|error| decode_refusal(error.to_string()))?;
        let otlp = wire.otlp.map(|otlp| otlp.read(signal, wire.body.clone()));
        let pairs = wire.metadata.into_iter();

        Ok(Self {
            component: wire.component,
            signal,
            tenant: Tenant::new(&wire.local_tenant.unwrap_or(wire.tenant))
                .map_err(|error| decode_refusal(error.to_string()))?,
            metadata: RequestMetadata::new(pairs.map(|header| (header.name, header.value))),
            client: wire.client.parse().ok(),
            ring: wire.ring,
            otlp: otlp.transpose()?,
            revision: wire.revision,
            body: wire.body,
        })
    }
}

/// Encodes the results of a batch.
pub(super) fn encode_responses(response: CallResponse) -> Bytes {
    let wire = WireResponses {
        responses: response
            .results
            .into_iter()
            .map(WireResponse::from)
            .collect(),
        shard_codec: response.shard_codec.map(|codec| codec.as_str().to_owned()),
        accepts_zstd: true,
    };
    wire.encode_to_vec().into()
}

/// Decodes the results of a batch. Returns `None` unless there is one per request.
pub(super) fn decode_responses(bytes: Bytes, requests: usize) -> Option<CallResponse> {
    let wire = WireResponses::decode(bytes).ok()?;
    let is_complete = wire.responses.len() == requests;
    is_complete.then(|| CallResponse {
        results: wire.responses.into_iter().map(WireResponse::read).collect(),
        shard_codec: wire
            .shard_codec
            .map(|name| name.parse::<Codec>().unwrap_or_default()),
    })
}

impl From<Result<PeerAck, Refusal>> for WireResponse {
    fn from(result: Result<PeerAck, Refusal>) -> Self {
        match result {
            Ok(ack) => Self {
                rejected: ack.rejected,
                message: ack.message.unwrap_or_default(),
                ..Self::default()
            },
            Err(refusal) => {
                let status = grpc::status(&refusal);
                Self {
                    message: status.message().to_owned(),
                    code: status.code().into(),
                    retry_after_milliseconds: requested_delay(&status)
                        .map(|delay| delay.as_millis() as u64),
                    cause: Some(encode_cause(&refusal)),
                    ..Self::default()
                }
            }
        }
    }
}

impl WireResponse {
    fn read(self) -> Result<PeerAck, Refusal> {
        if self.code == Code::Ok as i32 {
            return Ok(PeerAck {
                rejected: self.rejected,
                message: Some(self.message).filter(|text| !text.is_empty()),
            });
        }
        let delay = self.retry_after_milliseconds.map(Duration::from_millis);
        Err(Refusal {
            cause: self.cause.and_then(decode_cause),
            ..refusal_from_code(self.code.into(), &self.message, delay)
        })
    }
}

fn requested_delay(status: &Status) -> Option<Duration> {
    status.get_details_retry_info()?.retry_delay
}

/// Converts the status of a failed call into a refusal for the client.
pub(super) fn refusal_of(status: &Status) -> Refusal {
    refusal_from_code(status.code(), status.message(), requested_delay(status))
}

/// Converts an owner's status into a refusal for the client. Codes that Corten does not send come
/// from an intermediary and are retryable.
fn refusal_from_code(code: Code, message: &str, delay: Option<Duration>) -> Refusal {
    let retry_after = delay.unwrap_or(Refusal::RETRY_AFTER);
    let kind = match (code, delay) {
        (Code::InvalidArgument, _) => RefusalKind::Invalid,
        (Code::ResourceExhausted, None) => RefusalKind::TooLarge,
        (Code::ResourceExhausted, Some(_)) => RefusalKind::Throttled { retry_after },
        (Code::PermissionDenied, _) => RefusalKind::Denied,
        _ => RefusalKind::Unavailable { retry_after },
    };
    Refusal {
        kind,
        reason: "owner",
        cause: None,
        message: format!("the owning cluster node refused part of the request: {message}").into(),
    }
}

fn encode_cause(refusal: &Refusal) -> u32 {
    let mut causes = WIRE_CAUSES.into_iter();
    causes
        .find_map(|(cause, number)| refusal.has_cause(cause).then_some(number))
        .unwrap_or(OTHER_CAUSE)
}

fn decode_cause(sent: u32) -> Option<RefusalCause> {
    let mut causes = WIRE_CAUSES.into_iter();
    causes.find_map(|(cause, number)| (number == sent).then_some(cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer_request(tenant: &str, body: &'static [u8]) -> PeerRequest {
        PeerRequest {
            component: "otelcol.receiver.otlp.default".to_owned(),
            signal: Signal::Traces,
            tenant: Tenant::new(tenant).unwrap(),
            metadata: RequestMetadata::new([("x-a".to_owned(), "1".to_owned())]),
            client: Some([192, 0, 2, 1].into()),
            ring: Some(7),
            otlp: None,
            revision: None,
            body: Bytes::from_static(body),
        }
    }

    #[test]
    fn requests_round_trip() {
        let sent = [
            peer_request("a", b"request"),
            peer_request("", b""),
            peer_request("(local)b", b"other"),
        ];
        for batch in [&sent[..1], &sent[..]] {
            let decoded = decode_requests(encode_requests(batch.to_vec()).concat().into()).unwrap();
            let decoded: Vec<PeerRequest> = decoded.into_iter().map(Result::unwrap).collect();
            assert_eq!(format!("{decoded:?}"), format!("{batch:?}"));
        }
        decode_requests(Bytes::from_static(b"\xff")).unwrap_err();
        for malformed in [
            &b"\x0a\x07\x12\x05other"[..],
            b"\x0a\x0c\x12\x06traces\x1a\x02\x0a\x0a",
        ] {
            let decoded = decode_requests(Bytes::copy_from_slice(malformed)).unwrap();
            assert!(matches!(&decoded[..], [Err(_)]), "{decoded:?}");
        }
    }

    #[test]
    fn local_tenant_is_read_from_field_15() {
        let encoded = b"\x0a\x17\x12\x04logs\x1a\x03bob\x7a\x0a(local)bob";
        let decoded = decode_requests(Bytes::from_static(encoded)).unwrap();
        assert_eq!(decoded[0].as_ref().unwrap().tenant.as_str(), "(local)bob");
    }

    #[test]
    fn response_announces_zstd() {
        let response = CallResponse {
            results: Vec::new(),
            shard_codec: None,
        };
        assert_eq!(encode_responses(response), &b"\x18\x01"[..]);
    }

    fn receive_cause(encoded: &[u8]) -> Option<RefusalCause> {
        let response = WireResponse::decode(encoded).unwrap();
        let refusal = response.read().unwrap_err();
        assert_eq!(refusal.reason, "owner");
        refusal.cause
    }

    #[test]
    fn cause_travels_as_a_fixed_number_in_field_5() {
        for (cause, number) in [
            (RefusalCause::WalFull, 0),
            (RefusalCause::RingChanged, 1),
            (RefusalCause::NoPeerHandler, 2),
            (RefusalCause::OtherConfiguration, 3),
        ] {
            let refusal = Refusal::caused_by(cause, "any words");
            let encoded = WireResponse::from(Err(refusal)).encode_to_vec();
            assert!(encoded.ends_with(&[0x28, number]), "{encoded:?}");
            assert_eq!(receive_cause(&encoded), (number > 0).then_some(cause));
        }

        let from_newer_member = WireResponse {
            code: Code::Unavailable.into(),
            cause: Some(u32::MAX),
            ..WireResponse::default()
        };
        assert_eq!(receive_cause(&from_newer_member.encode_to_vec()), None);
    }

    #[test]
    fn each_request_has_its_own_response() {
        let ack = PeerAck {
            rejected: 2,
            message: Some("why".to_owned()),
        };
        let retry_after = Duration::from_secs(7);
        let kinds = [
            RefusalKind::Unavailable { retry_after },
            RefusalKind::Throttled { retry_after },
            RefusalKind::Invalid,
            RefusalKind::TooLarge,
            RefusalKind::Denied,
        ];
        let refused = |kind| {
            Err(Refusal {
                kind,
                reason: "any",
                cause: None,
                message: "no".into(),
            })
        };

        let mut results = vec![Ok(ack.clone()), Ok(PeerAck::default())];
        results.extend(kinds.map(refused));
        let count = results.len();
        let bytes = encode_responses(CallResponse {
            results,
            shard_codec: None,
        });
        assert_eq!(decode_responses(bytes.clone(), count + 1), None);

        let decoded = decode_responses(bytes, count).unwrap().results;
        assert_eq!(decoded[..2], [Ok(ack), Ok(PeerAck::default())]);
        let decoded: Vec<RefusalKind> = decoded
            .into_iter()
            .filter_map(|result| Some(result.err()?.kind))
            .collect();
        assert_eq!(decoded, kinds);
    }
}
