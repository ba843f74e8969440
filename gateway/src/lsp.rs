//! The language server: a thin layer over the parser, validator, formatter and reference.
//!
//! Messages are handled sequentially on one thread, because validation takes only milliseconds.
//! Documents use full sync, and validation is debounced.

mod candidates;
mod completion;
mod context;
mod definition;
mod documents;
mod hover;
mod position;
mod scope;

use std::{collections::BTreeSet, time::Duration};

use lsp_server::{Connection, ErrorCode, Message, Notification, Request, Response};
use lsp_types::{
    CompletionOptions, DidChangeTextDocumentParams, DidCloseTextDocumentParams,
    DidOpenTextDocumentParams, HoverProviderCapability, OneOf, PublishDiagnosticsParams,
    ServerCapabilities, TextDocumentPositionParams, TextDocumentSyncCapability,
    TextDocumentSyncKind, TextEdit, Uri,
    notification::{
        DidChangeTextDocument, DidCloseTextDocument, DidOpenTextDocument, Notification as _,
        PublishDiagnostics,
    },
    request::{Completion, Formatting, GotoDefinition, HoverRequest, Request as _},
};
use serde_json::{Value, json};

use crate::error::CommandError;
use crate::graph::Stability;
pub use candidates::{CompletionCandidate, CompletionCandidates, candidates};
use documents::DocumentStore;

/// Debounce delay for validation: longer than the gap between keystrokes, shorter than a pause in
/// typing.
const DEBOUNCE: Duration = Duration::from_millis(150);

/// Options of the language server.
#[derive(Clone, Copy, Debug)]
pub struct ServerOptions {
    /// The minimum stability level of components.
    pub stability: Stability,
    /// Whether all `*.alloy` files in a directory form one configuration.
    pub folder: bool,
}

/// Serves an editor until it requests shutdown or disconnects.
///
/// # Errors
/// Returns protocol errors.
pub fn serve(connection: &Connection, options: ServerOptions) -> Result<(), CommandError> {
    let offered = serde_json::to_value(server_capabilities())?;
    let client = connection.initialize(offered)?;
    let snippets = "/capabilities/textDocument/completion/completionItem/snippetSupport";
    let server = LanguageServer {
        connection,
        options,
        snippets: client.pointer(snippets) == Some(&Value::Bool(true)),
        documents: DocumentStore::default(),
        stale: BTreeSet::new(),
    };
    server.run()
}

fn server_capabilities() -> ServerCapabilities {
    ServerCapabilities {
        text_document_sync: Some(TextDocumentSyncCapability::Kind(TextDocumentSyncKind::FULL)),
        hover_provider: Some(HoverProviderCapability::Simple(true)),
        completion_provider: Some(CompletionOptions {
            trigger_characters: Some(vec![".".to_owned(), "\"".to_owned()]),
            ..CompletionOptions::default()
        }),
        definition_provider: Some(OneOf::Left(true)),
        document_formatting_provider: Some(OneOf::Left(true)),
        ..ServerCapabilities::default()
    }
}

struct LanguageServer<'a> {
    connection: &'a Connection,
    options: ServerOptions,
    /// Whether the editor supports snippets in completions.
    snippets: bool,
    documents: DocumentStore,
    /// Documents that changed since they were last validated.
    stale: BTreeSet<Uri>,
}

impl LanguageServer<'_> {
    fn run(mut self) -> Result<(), CommandError> {
        let receiver = &self.connection.receiver;
        loop {
            let message = if self.stale.is_empty() {
                receiver.recv().ok()
            } else {
                match receiver.recv_timeout(DEBOUNCE) {
                    Ok(message) => Some(message),
                    Err(error) if error.is_timeout() => {
                        self.check()?;
                        continue;
                    }
                    Err(_) => None,
                }
            };

            match message {
                None => return Ok(()),
                Some(Message::Request(request)) => {
                    let ends = self.connection.handle_shutdown(&request);
                    if ends? {
                        return Ok(());
                    }
                    let response = self.respond(request);
                    self.send(Message::Response(response))?;
                }
                Some(Message::Notification(notification)) => {
                    self.handle_notification(notification)?
                }
                Some(Message::Response(_)) => {}
            }
        }
    }

    fn send(&self, message: Message) -> Result<(), CommandError> {
        let sent = self.connection.sender.send(message);
        sent.map_err(|_| "the editor disconnected".into())
    }

    fn respond(&self, request: Request) -> Response {
        let Request { id, method, params } = request;
        let result = match method.as_str() {
            HoverRequest::METHOD => self.at(&params, |source, offset| {
                json!(hover::describe_at(
                    &self.documents.unit(source, self.options.folder),
                    offset
                ))
            }),
            Completion::METHOD => self.at(&params, |source, offset| {
                let unit = self.documents.unit(source, self.options.folder);
                json!(completion::items_at(&unit, offset, self.snippets))
            }),
            GotoDefinition::METHOD => self.at(&params, |source, offset| {
                json!(definition::find_at(
                    &self.documents.unit(source, self.options.folder),
                    offset
                ))
            }),
            Formatting::METHOD => self.format(&params),
            _ => {
                let message = format!("{method} is not supported");
                return Response::new_err(id, ErrorCode::MethodNotFound as i32, message);
            }
        };
        match result {
            Ok(value) => Response::new_ok(id, value),
            Err(error) => Response::new_err(id, ErrorCode::InvalidParams as i32, error.to_string()),
        }
    }

    /// Handles a request for a position in a document.
    fn at(
        &self,
        params: &Value,
        respond: impl Fn(&Uri, u32) -> Value,
    ) -> Result<Value, CommandError> {
        let TextDocumentPositionParams {
            text_document,
            position,
        } = serde_json::from_value(params.clone())?;
        let source = self.documents.get(&text_document.uri)?;
        Ok(respond(
            &text_document.uri,
            position::offset(source, position),
        ))
    }

    /// Returns the edit that formats a document, or null if it does not parse.
    fn format(&self, params: &Value) -> Result<Value, CommandError> {
        let uri = params
            .pointer("/textDocument/uri")
            .cloned()
            .unwrap_or_default();
        let uri: Uri = serde_json::from_value(uri)?;
        let source = self.documents.get(&uri)?;
        let (file, diagnostics) = syntax::parse(source);
        if diagnostics.has_errors() {
            return Ok(Value::Null);
        }
        let new_text = syntax::print(&file);
        if new_text == source.text() {
            return Ok(json!([]));
        }
        let range = position::range(source, file.body.span);
        Ok(json!([TextEdit { range, new_text }]))
    }

    fn handle_notification(&mut self, notification: Notification) -> Result<(), CommandError> {
        let Notification { method, params } = notification;
        // Malformed notifications are ignored, because notifications have no response.
        match method.as_str() {
            DidOpenTextDocument::METHOD => {
                if let Ok(DidOpenTextDocumentParams { text_document }) =
                    serde_json::from_value(params)
                {
                    self.documents.set(&text_document.uri, text_document.text);
                    self.stale.insert(text_document.uri);
                }
            }
            DidChangeTextDocument::METHOD => {
                let changed = serde_json::from_value::<DidChangeTextDocumentParams>(params);
                if let Ok(mut changed) = changed
                    && let Some(change) = changed.content_changes.pop()
                {
                    self.documents.set(&changed.text_document.uri, change.text);
                    self.stale.insert(changed.text_document.uri);
                }
            }
            DidCloseTextDocument::METHOD => {
                if let Ok(DidCloseTextDocumentParams { text_document }) =
                    serde_json::from_value(params)
                {
                    self.documents.remove(&text_document.uri);
                    self.stale.remove(&text_document.uri);
                    self.publish(text_document.uri, Vec::new())?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Validates the changed documents and publishes diagnostics for the open ones.
    fn check(&mut self) -> Result<(), CommandError> {
        for uri in std::mem::take(&mut self.stale) {
            let unit = self.documents.unit(&uri, self.options.folder);
            let sources: Vec<_> = unit.files.iter().map(|file| file.source.clone()).collect();
            let found = crate::app::check(self.options.stability, &sources);
            for file in unit
                .files
                .iter()
                .filter(|file| self.documents.has(&file.uri))
            {
                let here = found.iter().filter(|found| found.file.same(&file.source));
                self.publish(file.uri.clone(), here.map(position::diagnostic).collect())?;
            }
        }
        Ok(())
    }

    fn publish(
        &self,
        uri: Uri,
        diagnostics: Vec<lsp_types::Diagnostic>,
    ) -> Result<(), CommandError> {
        let version = None;
        let params = PublishDiagnosticsParams {
            uri,
            diagnostics,
            version,
        };
        let notification = Notification::new(PublishDiagnostics::METHOD.to_owned(), params);
        self.send(Message::Notification(notification))
    }
}

#[cfg(test)]
mod tests;
