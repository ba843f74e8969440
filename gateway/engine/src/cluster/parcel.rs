//! What nodes hand to each other: a part of a request, for the component of the same name on the node
//! that owns it.

use std::{net::IpAddr, time::Duration};

use bytes::Bytes;
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint},
};
use protos::Signal;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use crate::{
    batch::{Metadata, Refusal, RefusalKind, Tenant},
    net::grpc,
};

/// The method by which a node is handed parcels.
pub(super) const METHOD: &str = "/corten.cluster.v1.PeerService/Take";

/// An uncompressed OTLP request, and where it belongs.
#[derive(Clone, Debug)]
pub struct PeerRequest {
    /// The component that shares it out, on both nodes.
    pub component: String,
    /// Which of the three requests it is.
    pub signal: Signal,
    /// Whose data it is.
    pub tenant: Tenant,
    /// The headers of the client that the receiver kept.
    pub metadata: Metadata,
    /// The address of the client.
    pub client: Option<IpAddr>,
    /// The encoded request.
    pub body: Bytes,
}

/// What became of a parcel that was taken: it is on the disk of its owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Taken {
    /// Items in it that were refused for good.
    pub rejected: u64,
    /// Why.
    pub message: Option<String>,
}

/// The number of the field that holds the body of a parcel, which is written last.
const BODY: u32 = 5;

/// Room for what stands before the body of a parcel: names, a tenant and a few headers.
const HEAD_BYTES: usize = 256;

/// The number of the field of a load that holds its parcels.
const PARCELS: u32 = 1;

/// What goes in one call.
#[derive(Clone, PartialEq, Message)]
struct Load {
    #[prost(message, repeated, tag = "1")]
    parcels: Vec<Wire>,
}

#[derive(Clone, PartialEq, Message)]
struct Wire {
    #[prost(string, tag = "1")]
    component: String,
    #[prost(string, tag = "2")]
    signal: String,
    #[prost(string, tag = "3")]
    tenant: String,
    #[prost(message, repeated, tag = "4")]
    metadata: Vec<Header>,
    #[prost(bytes = "bytes", tag = "5")]
    body: Bytes,
    #[prost(string, tag = "6")]
    client: String,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

/// What comes back of a load: an answer for each parcel, in their order.
#[derive(Clone, PartialEq, Message)]
struct Answers {
    #[prost(message, repeated, tag = "1")]
    answers: Vec<Answer>,
}

#[derive(Clone, PartialEq, Message)]
struct Answer {
    #[prost(uint64, tag = "1")]
    rejected: u64,
    #[prost(string, tag = "2")]
    message: String,
    /// Why it was not taken, as a status of gRPC; 0 if it was.
    #[prost(int32, tag = "3")]
    code: i32,
    /// When to come back.
    #[prost(uint64, optional, tag = "4")]
    retry_after_milliseconds: Option<u64>,
}

/// Parcels as one message, in parts: bodies are not copied.
pub(super) fn encode(parcels: Vec<PeerRequest>) -> Vec<Bytes> {
    let parts = |parcel: PeerRequest| {
        let (start, body) = parcel.encode();
        let mut head = Vec::with_capacity(HEAD_BYTES);
        encode_key(PARCELS, WireType::LengthDelimited, &mut head);
        encode_varint((start.len() + body.len()) as u64, &mut head);
        head.extend_from_slice(&start);
        [head.into(), body]
    };
    parcels.into_iter().flat_map(parts).collect()
}

/// Reads what a peer sent, each parcel for itself. Bodies are not copied, and not looked into.
///
/// # Errors
/// If it is no load that this version understands.
pub(super) fn decode(bytes: Bytes) -> Result<Vec<Result<PeerRequest, Refusal>>, Refusal> {
    let load = Load::decode(bytes).map_err(|error| unreadable(error.to_string()))?;
    Ok(load.parcels.into_iter().map(PeerRequest::read).collect())
}

fn unreadable(why: String) -> Refusal {
    let message = format!("no peer request that this version reads: {why}");
    Refusal::unavailable("peer", message)
}

impl PeerRequest {
    /// The head of the message, and the body behind it.
    fn encode(self) -> (Vec<u8>, Bytes) {
        let header = |(name, value): (&str, &str)| Header {
            name: name.to_owned(),
            value: value.to_owned(),
        };
        let wire = Wire {
            component: self.component,
            signal: self.signal.to_string(),
            tenant: self.tenant.as_str().to_owned(),
            metadata: self.metadata.iter().map(header).collect(),
            // An empty one is not written.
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

    fn read(wire: Wire) -> Result<Self, Refusal> {
        let pairs = wire.metadata.into_iter();
        Ok(Self {
            component: wire.component,
            signal: wire
                .signal
                .parse()
                .map_err(|error| unreadable(format!("{error}")))?,
            tenant: Tenant::new(&wire.tenant).map_err(|error| unreadable(error.to_string()))?,
            metadata: Metadata::new(pairs.map(|header| (header.name, header.value))),
            client: wire.client.parse().ok(),
            body: wire.body,
        })
    }
}

/// What became of each parcel of a load, as one message.
pub(super) fn answer(results: Vec<Result<Taken, Refusal>>) -> Bytes {
    let answers = results.into_iter().map(Answer::from).collect();
    Answers { answers }.encode_to_vec().into()
}

/// Reads the answer to a load of so many parcels; none if it does not speak of each of them.
pub(super) fn read_answer(bytes: Bytes, parcels: usize) -> Option<Vec<Result<Taken, Refusal>>> {
    let answers = Answers::decode(bytes).ok()?.answers;
    let is_complete = answers.len() == parcels;
    is_complete.then(|| answers.into_iter().map(Answer::read).collect())
}

impl From<Result<Taken, Refusal>> for Answer {
    fn from(result: Result<Taken, Refusal>) -> Self {
        match result {
            Ok(taken) => Self {
                rejected: taken.rejected,
                message: taken.message.unwrap_or_default(),
                ..Self::default()
            },
            Err(refusal) => {
                let status = grpc::status(&refusal);
                Self {
                    message: status.message().to_owned(),
                    code: status.code().into(),
                    retry_after_milliseconds: delay(&status).map(|delay| delay.as_millis() as u64),
                    ..Self::default()
                }
            }
        }
    }
}

impl Answer {
    fn read(self) -> Result<Taken, Refusal> {
        if self.code == Code::Ok as i32 {
            return Ok(Taken {
                rejected: self.rejected,
                message: Some(self.message).filter(|text| !text.is_empty()),
            });
        }
        let delay = self.retry_after_milliseconds.map(Duration::from_millis);
        Err(refusal(self.code.into(), &self.message, delay))
    }
}

fn delay(status: &Status) -> Option<Duration> {
    status.get_details_retry_info()?.retry_delay
}

/// What an owner said of a whole load, as a client is to hear it.
pub(super) fn refusal_of(status: &Status) -> Refusal {
    refusal(status.code(), status.message(), delay(status))
}

/// What an owner said, as a client is to hear it. A status that none of ours is comes from something
/// between the two, and passes.
fn refusal(code: Code, words: &str, delay: Option<Duration>) -> Refusal {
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
        message: format!("the owner of a part of it: {words}").into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parcel(tenant: &str, body: &'static [u8]) -> PeerRequest {
        PeerRequest {
            component: "otelcol.receiver.otlp.default".to_owned(),
            signal: Signal::Traces,
            tenant: Tenant::new(tenant).unwrap(),
            metadata: Metadata::new([("x-a".to_owned(), "1".to_owned())]),
            client: Some([192, 0, 2, 1].into()),
            body: Bytes::from_static(body),
        }
    }

    #[test]
    fn parcels_arrive_as_they_were_sent() {
        let sent = [
            parcel("a", b"request"),
            parcel("", b""),
            parcel("b", b"other"),
        ];
        for load in [&sent[..1], &sent[..]] {
            let read = decode(encode(load.to_vec()).concat().into()).unwrap();
            let read: Vec<PeerRequest> = read.into_iter().map(Result::unwrap).collect();
            assert_eq!(format!("{read:?}"), format!("{load:?}"));
        }
        decode(Bytes::from_static(b"\xff")).unwrap_err();
        for wrong in [
            &b"\x0a\x07\x12\x05other"[..],
            b"\x0a\x0c\x12\x06traces\x1a\x02\x0a\x0a",
        ] {
            let read = decode(Bytes::copy_from_slice(wrong)).unwrap();
            assert!(matches!(&read[..], [Err(_)]), "{read:?}");
        }
    }

    #[test]
    fn each_parcel_has_its_own_answer() {
        let taken = Taken {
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
                message: "no".into(),
            })
        };
        let mut results = vec![Ok(taken.clone()), Ok(Taken::default())];
        results.extend(kinds.map(refused));
        let count = results.len();
        let bytes = answer(results);
        assert_eq!(read_answer(bytes.clone(), count + 1), None);
        let read = read_answer(bytes, count).unwrap();
        assert_eq!(read[..2], [Ok(taken), Ok(Taken::default())]);
        let read: Vec<RefusalKind> = read
            .into_iter()
            .filter_map(|result| Some(result.err()?.kind))
            .collect();
        assert_eq!(read, kinds);
    }
}
