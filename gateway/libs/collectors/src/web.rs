//! Questions to servers that answer over HTTP. Who uses this crate sends them, as it is the one who knows of TLS,
//! proxies and passwords.

use std::{fmt, pin::Pin, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, Response, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS};
use serde::de::DeserializeOwned;

/// What cannot stand in a path as it is; a slash can.
pub(crate) const PATH: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'<')
    .add(b'>')
    .add(b'?');

/// An answer that is under way, or a sentence that says why there is none.
pub type Asking = Pin<Box<dyn Future<Output = Result<Response<Bytes>, String>> + Send>>;

/// Asks one server. Its requests have a path where others have a URL: `/_cluster/health?level=indices`.
#[derive(Clone)]
pub struct Web(Arc<dyn Fn(Request<Bytes>) -> Asking + Send + Sync>);

/// Waits for all of these, of which `at_once` are under way at most, and keeps their order.
pub(crate) async fn some_at_a_time<F: Future>(at_once: usize, questions: Vec<F>) -> Vec<F::Output> {
    stream::iter(questions).buffered(at_once).collect().await
}

/// Why there is nothing to show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Nobody answered, or with an error.
    Unanswered(String),
    /// The answer is not what it should be.
    Unreadable(String),
}

impl Web {
    /// One that sends them in this way, and gives up by itself.
    pub fn new(ask: impl Fn(Request<Bytes>) -> Asking + Send + Sync + 'static) -> Self {
        Self(Arc::new(ask))
    }

    /// The answer, whatever its status.
    pub(crate) async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        (self.0)(request).await
    }

    /// The body of an answer that is fine.
    pub(crate) async fn get(&self, path: &str) -> Result<Bytes, Failure> {
        let request = Request::get(path).body(Bytes::new());
        let request = request.map_err(|error| Failure::Unanswered(format!("{path}: {error}")))?;
        let answer = self.send(request).await.map_err(Failure::Unanswered)?;
        match answer.status() {
            StatusCode::OK => Ok(answer.into_body()),
            status => {
                let why = format!("{path} is answered with {status}");
                Err(Failure::Unanswered(why))
            }
        }
    }

    /// The same where it is JSON.
    pub(crate) async fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        let body = self.get(path).await?;
        serde_json::from_slice(&body)
            .map_err(|error| Failure::Unreadable(format!("the answer to {path}: {error}")))
    }
}

impl fmt::Debug for Web {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Web")
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unanswered(why) | Self::Unreadable(why) => formatter.write_str(why),
        }
    }
}

#[cfg(test)]
pub(crate) mod testing {
    //! A server that answers from a table.

    use http::HeaderValue;

    use super::*;

    /// Answers these paths, each with a status and a body, and every other with 404.
    pub(crate) fn serving(answers: &[(&str, u16, &str)]) -> Web {
        let answers: Vec<_> = answers
            .iter()
            .map(|(path, status, body)| ((*path).to_owned(), *status, (*body).to_owned()))
            .collect();
        Web::new(move |request| {
            let path = request.uri().to_string();
            let found = answers.iter().find(|(known, ..)| *known == path);
            let (status, body) = match found {
                Some((_, status, body)) => (*status, body.clone()),
                None => (404, String::new()),
            };
            let mut answer = Response::new(Bytes::from(body));
            *answer.status_mut() = StatusCode::from_u16(status).unwrap();
            let json = HeaderValue::from_static("application/json");
            answer
                .headers_mut()
                .insert(http::header::CONTENT_TYPE, json);
            Box::pin(async { Ok(answer) })
        })
    }
}
