//! The expected bytes are those that 0.3.0 sends and reads.

use super::*;
use crate::{
    batch::{RequestMetadata, Tenant},
    cluster::{
        StateChunk,
        stand_in::LocalTargets,
        transfer::{TransferHandler, TransferRequest},
        wire::{CallResponse, decode_requests, encode_requests, encode_responses},
    },
    delivery::HandoffInbox,
};

struct Reverse;

impl PeerService for Reverse {
    const NAME: &'static str = "reverse of ";
    const WIRE_SIGNAL: Signal = Signal::Metrics;
    type Request = Json<Vec<u8>>;
    type Response = Vec<u8>;

    async fn respond(&self, list: Self::Request, _: RequestMemory) -> ServiceResult<Self> {
        Ok(list.0.into_iter().rev().collect())
    }
}

fn call_bytes<S: PeerService>(component: &str, request: S::Request) -> Bytes {
    let parts = encode_requests(vec![encode_call::<S>(component, request)]);
    parts.concat().into()
}

fn ack_with(message: &str) -> PeerAck {
    PeerAck {
        rejected: 0,
        message: Some(message.to_owned()),
    }
}

/// Responds with a fixed value.
struct Constant<T>(T);

impl<T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> PeerService for Constant<T> {
    const NAME: &'static str = "a";
    type Request = Bytes;
    type Response = T;

    async fn respond(&self, _: Bytes, _: RequestMemory) -> ServiceResult<Self> {
        Ok(self.0.clone())
    }
}

#[tokio::test]
async fn strings_and_empty_responses_are_not_json() {
    let call = b"\x0a\x09\x0a\x01a\x12\x04logs";
    assert_eq!(
        handle(Constant(()), call).await.unwrap(),
        PeerAck::default()
    );
    decode_response::<Constant<()>>(PeerAck::default()).unwrap();
    for text in ["exporting", "null", "\"quoted\"", "{}"] {
        let ack = handle(Constant(text.to_owned()), call).await.unwrap();
        assert_eq!(ack, ack_with(text));
        assert_eq!(decode_response::<Constant<String>>(ack).unwrap(), text);
    }
    let empty = decode_response::<Constant<String>>(PeerAck::default());
    assert_eq!(empty.unwrap(), "");
}

async fn handle<S: PeerService>(service: S, call: &'static [u8]) -> Result<PeerAck, Refusal> {
    let request = decode_requests(Bytes::from_static(call)).unwrap().remove(0);
    let handler = ServiceHandler(Arc::new(service));
    handler.handle(request.unwrap(), None).await
}

#[tokio::test]
async fn json_call_keeps_its_bytes() {
    let call = b"\x0a\x1e\x0a\x0creverse of a\x12\x07metrics\x2a\x05[1,2]";
    assert_eq!(call_bytes::<Reverse>("a", Json(vec![1, 2])), call[..]);

    let ack = handle(Reverse, call).await.unwrap();
    let response = encode_responses(CallResponse {
        results: vec![Ok(ack.clone())],
        shard_codec: None,
    });
    assert_eq!(response, b"\x0a\x07\x12\x05[2,1]\x18\x01"[..]);
    assert_eq!(decode_response::<Reverse>(ack).unwrap(), [2, 1]);
}

#[tokio::test]
async fn malformed_request_and_missing_response_are_errors() {
    let call = b"\x0a\x0c\x0a\x01a\x12\x04logs\x2a\x01[";
    let refusal = handle(Reverse, call).await.unwrap_err();
    assert!(refusal.message.contains("failed to decode"), "{refusal}");
    decode_response::<Reverse>(PeerAck::default()).unwrap_err();
}

#[test]
fn queue_handoff_keeps_its_bytes() {
    let call = call_bytes::<HandoffInbox>("", Bytes::from_static(b"chunk"));
    let expected = b"\x0a\x1c\x0a\x0dqueue-handoff\x12\x04logs\x2a\x05chunk";
    assert_eq!(call, expected[..]);

    let stored = decode_response::<HandoffInbox>(PeerAck::default());
    assert_eq!(stored.unwrap(), None);
    let json = r#"{"hasSameAddress":true,"spareBytes":5}"#;
    let offer = decode_response::<HandoffInbox>(ack_with(json)).unwrap();
    assert_eq!(serde_json::to_value(offer).unwrap().to_string(), json);
}

#[tokio::test]
async fn target_query_keeps_its_bytes() {
    let call = b"\x0a\x1e\x0a\x14check scrape targets\x12\x04logs\x2a\x00";
    let empty_query = <LocalTargets as PeerService>::Request::default();
    assert_eq!(call_bytes::<LocalTargets>("", empty_query), call[..]);
    let ack = handle(LocalTargets::default(), call).await.unwrap();
    assert_eq!(ack.message.as_deref(), Some("{}"));
}

#[test]
fn state_transfer_keeps_its_bytes() {
    let poll = call_bytes::<TransferHandler>("a", TransferRequest::new(7, None));
    let expected = b"\x0a\x1d\x0a\x0astate of a\x12\x04logs\x39\x07\0\0\0\0\0\0\0\x2a\x00";
    assert_eq!(poll, expected[..]);

    let mut chunk = StateChunk::new(Tenant::new("t").unwrap(), Bytes::from_static(b"s"));
    chunk.metadata = RequestMetadata::new([("k".to_owned(), "v".to_owned())]);
    let mut request = TransferRequest::new(7, Some(chunk));
    request.chunk_id = Some(9);
    let expected = b"\x0a\x37\x0a\x0astate of a\x12\x07metrics\x1a\x01t\x22\x06\x0a\x01k\x12\x01v\
                     \x39\x07\0\0\0\0\0\0\0\x2a\x0c\x09\x09\0\0\0\0\0\0\0\x12\x01s";
    assert_eq!(call_bytes::<TransferHandler>("a", request), expected[..]);
}
