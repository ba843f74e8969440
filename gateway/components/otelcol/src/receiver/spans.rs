//! HTTP servers that take spans in other formats than OTLP, and answer 202 when these are on disk.

use engine::net::answer::{Answer, only_post, plain, refuse};
use http::{Method, StatusCode, request::Parts};
use hyper::body::Incoming;
use protos::Signal;

use super::{
    admission::Form,
    http::{HttpIngest, Room},
};

/// A server for a path, or for all. Its `form` says of each request how its body is written, or what its sender
/// is to hear.
pub(super) struct Spans<F> {
    pub(super) door: HttpIngest,
    pub(super) path: Option<&'static str>,
    pub(super) form: F,
}

impl<F: Fn(&Parts) -> Result<Form, Box<Answer>> + Send + Sync + 'static> Room for Spans<F> {
    fn door(&self) -> &HttpIngest {
        &self.door
    }

    async fn answer(&self, head: &Parts, body: Incoming) -> Result<Answer, Box<Answer>> {
        if let Some(path) = self.path.filter(|path| head.uri.path() != *path) {
            let text = format!("no such path, spans go to {path}\n");
            return Ok(plain(StatusCode::NOT_FOUND, text));
        }
        if head.method != Method::POST {
            return Ok(only_post());
        }
        let door = &self.door;
        if let Some(reason) = door.admission.refuse_unrouted(Signal::Traces) {
            return Ok(plain(StatusCode::NOT_FOUND, format!("{reason}\n")));
        }
        let form = (self.form)(head)?;
        let codec = door.codec(&head.headers)?;
        let taken = door.take(Signal::Traces, form, codec, head, body).await;
        Ok(match taken {
            Ok(_) => plain(StatusCode::ACCEPTED, ""),
            Err(refusal) => refuse(&refusal),
        })
    }
}
