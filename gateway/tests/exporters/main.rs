//! Single export attempts against a backend on loopback: the request that it receives, and the
//! verdict for its response.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod backend;
mod balancing;
mod grpc;
mod http;
mod secure;

use std::sync::Arc;

use corten::{
    batch::{Codec, Frame, Metadata, Tenant},
    delivery::{Request, Verdict},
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
fn request(signal: Signal, codec: Codec) -> Request {
    let frame = Frame {
        codec,
        bytes: codec.compress(PAYLOAD),
        plain_length: PAYLOAD.len() as u64,
    };
    Request {
        signal: signal.into(),
        frame,
        preceding: Vec::new(),
        items: 3,
        tenant: Tenant::default(),
        metadata: Metadata::default(),
        accepted_at: std::time::SystemTime::now(),
        again: false,
        attempt: 0,
    }
}

/// A short name for a verdict.
fn word(verdict: &Verdict) -> &'static str {
    match verdict {
        Verdict::Delivered => "delivered",
        Verdict::Partial { .. } => "partial",
        Verdict::Dropped { reason, .. } => reason,
        Verdict::Retry { .. } | Verdict::Unanswered { .. } => "retry",
        Verdict::Throttled { .. } => "throttled",
        Verdict::Failed { .. } => "failed",
        Verdict::TooLarge { .. } => "too large",
        Verdict::Refused(refused) => refused.reason,
        Verdict::Pause { .. } => "pause",
        Verdict::Unready { .. } => "unready",
    }
}

/// The error message of a verdict.
fn message(verdict: &Verdict) -> &str {
    match verdict {
        Verdict::Delivered => "",
        Verdict::Partial { message, .. }
        | Verdict::Dropped { message, .. }
        | Verdict::Unanswered { message, .. }
        | Verdict::Unready { message }
        | Verdict::Retry { message, .. }
        | Verdict::Throttled { message, .. }
        | Verdict::Failed { message, .. }
        | Verdict::TooLarge { message }
        | Verdict::Pause { message } => message,
        Verdict::Refused(refused) => &refused.message,
    }
}
