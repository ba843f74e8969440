//! Single export attempts against a backend on loopback: the request that it receives, and the
//! verdict for its response.

mod backend;
mod balancing;
mod grpc;
mod http;
mod resend;
mod secure;

use std::sync::Arc;

use corten::{
    batch::{Codec, OtlpFrame, RequestMetadata, Tenant},
    delivery::{DeliveryVerdict, ExportRequest, RetryCause},
};
use protos::Signal;
use syntax::{
    Object, SourceFile,
    stdlib::{Library, System},
};

/// Decodes the arguments of an exporter.
fn decode<T: syntax::Arguments>(text: &str) -> Result<T, String> {
    decode_in(text, &Object::default())
}

/// Decodes arguments that can refer to the names in `scope`.
fn decode_in<T: syntax::Arguments>(text: &str, scope: &Object) -> Result<T, String> {
    let source = SourceFile::new("test.alloy", format!("exporter {{\n{text}\n}}\n"));
    let (file, diagnostics) = syntax::parse(&source);
    assert!(diagnostics.is_empty(), "{}", diagnostics.render());
    let library = Library::new(Arc::new(System), "1.0.0");
    let evaluator = syntax::Evaluator::new(&source, scope, &library);
    let block = file.body.blocks().next().unwrap();
    let (arguments, diagnostics) = syntax::decode::<T>(block, &evaluator);
    arguments.ok_or_else(|| diagnostics.render())
}

/// An opaque payload that the exporter never decodes.
const PAYLOAD: &[u8] = b"not a request, and nobody needs to know: \x00\x01\x02\xff, \
    long enough to be worth compressing, long enough to be worth compressing";

/// A request for the backend, in this codec.
fn request(signal: Signal, codec: Codec) -> ExportRequest {
    let frame = OtlpFrame {
        codec,
        bytes: codec.compress(PAYLOAD),
        plain_length: PAYLOAD.len() as u64,
    };
    ExportRequest {
        signal: signal.into(),
        frame,
        preceding: Vec::new(),
        items: 3,
        tenant: Tenant::default(),
        metadata: RequestMetadata::default(),
        accepted_at: std::time::SystemTime::now(),
        again: false,
        attempt: 0,
    }
}

/// A short name for a verdict.
fn word(verdict: &DeliveryVerdict) -> &'static str {
    match verdict {
        DeliveryVerdict::Delivered => "delivered",
        DeliveryVerdict::Dropped { reason, .. } => reason,
        DeliveryVerdict::Retry { cause, .. } => match cause {
            RetryCause::Failed => "failed",
            RetryCause::Denied => "denied",
            RetryCause::Forbidden => "forbidden",
            RetryCause::Unready => "unready",
            RetryCause::Throttled | RetryCause::Limited(_) => "throttled",
            RetryCause::Unreachable
            | RetryCause::Busy
            | RetryCause::Unavailable
            | RetryCause::Unanswered => "retry",
        },
        DeliveryVerdict::TooLarge { .. } => "too large",
        DeliveryVerdict::Rejected(rejection) => rejection.reason,
        DeliveryVerdict::Itemized(_) => "itemized",
    }
}
