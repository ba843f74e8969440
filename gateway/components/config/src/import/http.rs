//! Imports a module from an HTTP server and polls it for changes.
//!
//! The last module that loaded is cached under the storage path, readable only by its owner. It is
//! used if the first request fails or returns a syntax error.
//!
//! ```alloy
//! import.http "library" {
//!     url = "https://config.example/library.alloy"
//! }
//! ```

use std::sync::Arc;

use engine::graph::{self, ComponentContext, ComponentError, ModuleContent};
use parking_lot::Mutex;
use support::blocks::{http_client::HttpClient, polled_url::PolledUrl};
use syntax::SourceFile;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::ModuleSlot;
use crate::{cache_file::CacheFile, remotecfg};

/// Subdirectory of the storage path that holds the cached modules.
const CACHE_DIRECTORY: &str = "import.http";

/// Maximum response size: the parser's limit plus room for surrounding whitespace.
const RESPONSE_BYTES_MAX: usize = syntax::MODULE_BYTES_MAX + 1024;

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
    /// The module that the graph runs. An update that it rejects must not replace the cache.
    applied: watch::Sender<ModuleContent>,
    /// Why the cached module is in use, if it is.
    stale: Mutex<Option<String>>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ModuleContent;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            client: HttpClient::new(&arguments.source.client)?,
            arguments,
            held: ModuleSlot::new(ctx),
            applied: watch::Sender::new(ModuleContent::default()),
            stale: Mutex::default(),
        })
    }

    fn exports(&self) -> ModuleContent {
        self.held.module()
    }

    fn module_applied(&self, module: ModuleContent) {
        self.applied.send_replace(module);
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        if let Some(reason) = self.stale.lock().take() {
            self.held.ctx.report_failure(reason, true);
        }
        let mut applied = self.applied.subscribe();
        let mut scope = self
            .held
            .ctx
            .services()
            .remote_graph()
            .cache_scope()
            .subscribe();
        self.save_applied().await;
        let mut poll = self.arguments.source.polls();
        loop {
            tokio::select! {
                biased;
                Ok(()) = applied.changed() => {
                    self.save_applied().await;
                    continue;
                }
                // The module keeps running after a reload changes the `url` or `id` of `remotecfg`.
                Ok(()) = scope.changed() => {
                    self.save_applied().await;
                    continue;
                }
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
        let mut fetched = self.fetch_module().await;
        let failure = match &fetched {
            Err(error) => Some(error.to_string()),
            // A proxy or a captive portal can return its own page with status 200.
            Ok(module) => module
                .files
                .iter()
                .find(|file| syntax::parse_module(file).1.has_errors())
                .map(|file| format!("{} has a syntax error", file.name())),
        };
        if let Some(failure) = failure
            && let Some(cached) = self.read_cached().await
        {
            let reason = format!("{failure}; using the cached module");
            tracing::error!(component = %self.held.ctx.id(), "{reason}");
            *self.stale.lock() = Some(reason);
            fetched = Ok(cached);
        }
        let module = fetched?;
        // It is saved by `run`, which only a successful load starts.
        self.applied.send_replace(module.clone());
        self.held.replace(module);
        Ok(())
    }
}

impl Component {
    async fn fetch_module(&self) -> Result<ModuleContent, ComponentError> {
        let source = &self.arguments.source;
        let body = source.fetch(&self.client, RESPONSE_BYTES_MAX).await?;
        Ok(self.to_module(&body))
    }

    fn to_module(&self, body: &[u8]) -> ModuleContent {
        let url = self.arguments.source.url();
        ModuleContent {
            files: vec![SourceFile::from_bytes(url.to_owned(), body.trim_ascii())],
            path: Some(folder_of(url).to_owned()),
            remote: true,
            secret: false,
        }
    }

    fn cache_file(&self) -> Option<CacheFile> {
        let ctx = &self.held.ctx;
        let directory = ctx.services().storage()?.join(CACHE_DIRECTORY);
        let key = cache_key(ctx, &self.arguments.source.cache_key());
        Some(CacheFile::new(&directory, &key))
    }

    async fn read_cached(&self) -> Option<ModuleContent> {
        let text = self.cache_file()?.read().await.unwrap_or_else(|error| {
            tracing::warn!(component = %self.held.ctx.id(), "ignoring the cached module: {error}");
            None
        })?;
        Some(self.to_module(text.as_bytes()))
    }

    async fn save_applied(&self) {
        let text: String = self
            .applied
            .borrow()
            .files
            .iter()
            .map(SourceFile::text)
            .collect();
        if let Some(cache) = self.cache_file()
            && let Err(error) = cache.write(text).await
        {
            tracing::warn!(component = %self.held.ctx.id(), "failed to cache the module: {error}");
        }
    }
}

/// A server can select a module by the edge's credentials, so each identity has its own cache.
fn cache_key(ctx: &ComponentContext, request: &str) -> String {
    let mut key = format!("{}\n{request}", ctx.id());
    if ctx.id().starts_with(remotecfg::ID_PREFIX) {
        key.push('\n');
        key.push_str(&ctx.services().remote_graph().cache_scope().borrow());
    }
    key
}

/// Returns the URL up to its last slash.
fn folder_of(url: &str) -> &str {
    url.rfind('/').map_or("", |at| &url[..=at])
}

#[cfg(test)]
mod tests {
    use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};

    use super::*;

    #[test]
    fn only_remote_modules_are_cached_per_server_and_id() {
        for (id, is_shared) in [("import.http.a", true), ("remotecfg/import.http.a", false)] {
            let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
            let ctx = ComponentContext::alone(id, services);
            let [one, other, again] = ["one", "other", "one"].map(|scope| {
                let remote_graph = ctx.services().remote_graph();
                remote_graph.cache_scope().send_replace(scope.to_owned());
                cache_key(&ctx, "request")
            });
            assert_eq!(one, again);
            assert_eq!(one == other, is_shared, "{id}");
        }
    }
}
