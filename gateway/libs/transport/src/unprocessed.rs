//! Recognises HTTP/2 requests that the server did not process (RFC 9113, section 8.7).
//!
//! Servers end connections routinely, so these requests are resent at once, whatever their method.

use std::error::Error;

/// How often one attempt resends a request. The next connection may be closing too, but a server that
/// refuses every stream must cause a backoff.
pub const RESENDS_MAX: usize = 5;

/// Whether an HTTP/2 request was refused, or was above the last stream ID of a GOAWAY.
pub fn is_unprocessed(error: &hyper::Error) -> bool {
    let cause = error
        .source()
        .and_then(|cause| cause.downcast_ref::<h2::Error>());
    match cause {
        // Streams up to the last ID never get the GOAWAY as their error, even if the connection closes.
        Some(cause) => {
            cause.is_remote()
                && (cause.is_go_away() || cause.reason() == Some(h2::Reason::REFUSED_STREAM))
        }
        // The request was waiting for a free stream. hyper has no predicate for the second form.
        None => error.is_canceled() || error.to_string().contains("dispatch task is gone"),
    }
}
