//! Polls a URL and exposes the response body to other components.
//!
//! ```alloy
//! remote.http "targets" {
//!     url            = "http://inventory/targets.json"
//!     poll_frequency = "5m"
//! }
//! ```

use std::sync::Arc;

use engine::graph::{self, ComponentContext, ComponentError};
use support::blocks::{http_client::HttpClient, polled_url::PolledUrl};
use syntax::OptionalSecret;
use tokio_util::sync::CancellationToken;

use super::CachedValue;

/// Maximum response size. Secrets, target lists and configurations are much smaller, and every
/// change is evaluated in memory.
const CONTENT_BYTES_MAX: usize = 8 << 20;

/// The URL to poll and the request settings.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Marks the content as a secret, which is never displayed and can only be used where secrets
    /// are accepted.
    #[attr(default = false)]
    is_secret: bool,
    #[squash]
    source: PolledUrl,
}

/// The exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// The body of the last response, with surrounding whitespace trimmed.
    #[attr]
    content: OptionalSecret,
}

/// Polls the URL.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    client: HttpClient,
    content: CachedValue<String>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            client: HttpClient::new(&arguments.source.client)?,
            arguments,
            content: CachedValue::new(ctx),
        })
    }

    fn exports(&self) -> Exports {
        let content = self.content.get();
        Exports {
            content: if self.arguments.is_secret {
                OptionalSecret::secret(content)
            } else {
                OptionalSecret::plain(content)
            },
        }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let polls = self.arguments.source.polls();
        let exports = || self.exports();
        let follow = self
            .content
            .follow(polls, &stop, || self.fetch_content(), exports);
        follow.await;
        Ok(())
    }
}

impl graph::FetchExports for Component {
    async fn fetch(&self) -> Result<(), ComponentError> {
        self.content.set(self.fetch_content().await?);
        Ok(())
    }
}

impl Component {
    async fn fetch_content(&self) -> Result<String, ComponentError> {
        let source = &self.arguments.source;
        let body = source.fetch(&self.client, CONTENT_BYTES_MAX).await?;
        let text = std::str::from_utf8(&body);
        let text =
            text.map_err(|_| format!("the response from {} is not valid UTF-8", source.url()))?;
        Ok(text.trim().to_owned())
    }
}
