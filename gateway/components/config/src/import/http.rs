//! Imports a module from an HTTP server and polls it for changes.
//!
//! ```alloy
//! import.http "library" {
//!     url = "https://config.example/library.alloy"
//! }
//! ```

use std::sync::Arc;

use engine::graph::{self, ComponentContext, ComponentError, ModuleContent};
use support::blocks::{http_client::HttpClient, polled_url::PolledUrl};
use syntax::SourceFile;
use tokio_util::sync::CancellationToken;

use super::ModuleSlot;

/// Maximum response size: the parser's limit plus room for surrounding whitespace.
const RESPONSE_BYTES_MAX: usize = syntax::FILE_BYTES_MAX + 1024;

/// The URL to poll and the request settings.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    #[squash]
    source: PolledUrl,
}

/// Polls the URL for the module.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    client: HttpClient,
    held: ModuleSlot,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ModuleContent;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            client: HttpClient::new(&arguments.source.client)?,
            arguments,
            held: ModuleSlot::new(ctx),
        })
    }

    fn exports(&self) -> ModuleContent {
        self.held.module()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let mut poll = self.arguments.source.polls();
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                _ = poll.tick() => {}
            }
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                fetched = self.fetch_module() => self.held.update(fetched),
            }
        }
    }
}

impl graph::ModuleSource for Component {
    fn read(_: &Arguments, _: &str) -> Option<Result<ModuleContent, ComponentError>> {
        None
    }
}

impl graph::FetchExports for Component {
    async fn fetch(&self) -> Result<(), ComponentError> {
        self.held.replace(self.fetch_module().await?);
        Ok(())
    }
}

impl Component {
    async fn fetch_module(&self) -> Result<ModuleContent, ComponentError> {
        let source = &self.arguments.source;
        let body = source.fetch(&self.client, RESPONSE_BYTES_MAX).await?;
        let url = source.url();
        let file = SourceFile::from_bytes(url.to_owned(), body.trim_ascii());
        Ok(ModuleContent {
            files: vec![file],
            path: Some(folder_of(url).to_owned()),
            remote: true,
            secret: false,
        })
    }
}

/// Returns the URL up to its last slash.
fn folder_of(url: &str) -> &str {
    url.rfind('/').map_or("", |at| &url[..=at])
}
