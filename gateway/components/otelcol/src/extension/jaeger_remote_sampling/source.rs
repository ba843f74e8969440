//! Where the strategies come from: a text, a file, or another server.

use std::{collections::HashMap, future::pending, sync::Mutex, time::Duration};

use arc_swap::ArcSwap;
use bytes::Bytes;
use common::blocks::{
    http_client::{HttpClient, HttpClientArguments, url},
    polled_url::polls,
};
use engine::{
    batch::{Codec, Metadata},
    net::grpc_client::Fault,
};
use http::{HeaderMap, StatusCode, Uri, uri::PathAndQuery};
use prost::Message;
use tokio::time::Instant;

use super::strategy::{Document, Strategy};
use crate::exporter::otlp::{Backend, Client};

/// The method that says a service's strategy.
pub(super) const METHOD: &str = "/jaeger.api_v2.SamplingManager/GetSamplingStrategy";

/// How long a file on a web server, or the other server, may take: clients wait for the answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Bytes of a document: that of a thousand services is far below.
const DOCUMENT_BYTES_MAX: usize = 8 << 20;

/// Services whose answers are remembered: who asks can make up names.
const REMEMBERED_MAX: usize = 10_000;

/// Where the document is: exactly one of the three.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct Source {
    /// The document itself, as from `local.file`.
    #[attr(default)]
    content: String,
    /// The path of the document, or its URL.
    #[attr(default)]
    file: String,
    /// How often the file is read again, and how long an answer of the other server is good for; `"0s"` is once,
    /// and for one question.
    #[attr(default = "0s")]
    reload_interval: Duration,
    /// A server that speaks the same protocol over gRPC.
    #[block]
    remote: Option<Client>,
}

impl Source {
    fn check(&self) -> Result<(), String> {
        let given = [
            !self.content.is_empty(),
            !self.file.is_empty(),
            self.remote.is_some(),
        ];
        match given.iter().filter(|given| **given).count() {
            0 => Err("one of content, file and remote must be configured".to_owned()),
            1 => Ok(()),
            _ => Err("only one of content, file and remote can be configured".to_owned()),
        }
    }

    /// What answers, before it has asked anybody.
    ///
    /// # Errors
    /// A sentence that names the argument at fault.
    pub(super) fn remote(&self) -> Result<Option<Remote>, String> {
        let Some(client) = &self.remote else {
            return Ok(None);
        };
        let wrong = |error| format!("source.remote: {error}");
        Ok(Some(Remote {
            backend: Backend::to(client, TIMEOUT).map_err(wrong)?,
            codec: client.connection.compression.for_grpc().map_err(wrong)?,
            good_for: self.reload_interval,
            remembered: Mutex::default(),
        }))
    }

    /// Reads the document.
    ///
    /// # Errors
    /// If there is none, or it is something else.
    pub(super) async fn document(&self) -> Result<Document, String> {
        if !self.content.is_empty() {
            let document = Document::read(self.content.as_bytes());
            return document.map_err(|error| format!("source.content {error}"));
        }
        let file = &self.file;
        let text = match url(file) {
            Ok(url) => fetch(&url).await?,
            Err(_) => {
                let text = tokio::fs::read(file).await;
                text.map_err(|error| format!("cannot read {file}: {error}"))?
                    .into()
            }
        };
        Document::read(&text).map_err(|error| format!("{file} {error}"))
    }

    /// Reads the file again and again. What cannot be read changes nothing.
    pub(super) async fn follow(&self, current: &ArcSwap<Document>) {
        if self.file.is_empty() || self.reload_interval.is_zero() {
            return pending().await;
        }
        let (mut polls, mut last) = (polls(self.reload_interval), None);
        loop {
            polls.tick().await;
            match self.document().await {
                Ok(document) => {
                    last = None;
                    if **current.load() != document {
                        current.store(document.into());
                    }
                }
                Err(error) => {
                    if last.as_ref() != Some(&error) {
                        tracing::warn!("the last sampling strategies stay: {error}");
                    }
                    last = Some(error);
                }
            }
        }
    }
}

async fn fetch(url: &Uri) -> Result<Bytes, String> {
    let client = HttpClient::new(&HttpClientArguments::default())?;
    let answer = client
        .get_whole(url, &HeaderMap::new(), TIMEOUT, DOCUMENT_BYTES_MAX)
        .await?;
    match answer.status() {
        StatusCode::OK => Ok(answer.into_body()),
        status => Err(format!("{url} answered {status}")),
    }
}

/// Another server, and what it has answered.
pub(super) struct Remote {
    backend: Backend,
    codec: Codec,
    good_for: Duration,
    remembered: Mutex<HashMap<String, (Instant, Strategy)>>,
}

/// The question.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Question {
    #[prost(string, tag = "1")]
    pub(super) service: String,
}

impl Remote {
    /// The strategy of this service.
    ///
    /// # Errors
    /// If the server does not say it.
    pub(super) async fn strategy(&self, service: &str) -> Result<Strategy, String> {
        let service = service.to_owned();
        if let Some(strategy) = self.remembered(&service) {
            return Ok(strategy);
        }
        let question = Question {
            service: service.clone(),
        };
        let message = vec![self.codec.compress(&question.encode_to_vec())];
        let (method, nobody) = (PathAndQuery::from_static(METHOD), Metadata::default());
        let answer = self
            .backend
            .call(method, self.codec, message, &nobody)
            .await?;
        let answer = answer.map_err(|fault| match fault {
            Fault::Status(status) => format!("{}: {}", status.code(), status.message()),
            Fault::NoAnswer(fault) => fault.to_string(),
        })?;
        let strategy = Strategy::decode(answer);
        let strategy = strategy.map_err(|error| format!("the answer is no strategy: {error}"))?;
        self.remember(service, &strategy);
        Ok(strategy)
    }

    fn remembered(&self, service: &str) -> Option<Strategy> {
        let remembered = self.remembered.lock().ok()?;
        let (since, strategy) = remembered.get(service)?;
        (since.elapsed() < self.good_for).then(|| strategy.clone())
    }

    fn remember(&self, service: String, strategy: &Strategy) {
        if self.good_for.is_zero() {
            return;
        }
        let Ok(mut remembered) = self.remembered.lock() else {
            return;
        };
        if remembered.len() >= REMEMBERED_MAX {
            remembered.retain(|_, (since, _)| since.elapsed() < self.good_for);
        }
        if remembered.len() < REMEMBERED_MAX {
            remembered.insert(service, (Instant::now(), strategy.clone()));
        }
    }
}
