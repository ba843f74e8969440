//! Exposes what a web server answers to other components, and asks again and again whether it is another.
//!
//! ```alloy
//! remote.http "targets" {
//!     url            = "http://inventory/targets.json"
//!     poll_frequency = "5m"
//! }
//! ```

use std::sync::Arc;

use common::blocks::{http_client::HttpClient, polled_url::PolledUrl};
use syntax::OptionalSecret;
use tokio_util::sync::CancellationToken;

use super::Kept;
use crate::graph::{self, ComponentContext};

/// Bytes of an answer: secrets, lists of targets and configurations are far below, and each change is
/// evaluated in memory.
const CONTENT_BYTES_MAX: usize = 8 << 20;

/// What is asked, and how.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Whether the content is a secret, which is never shown and only fits where secrets do.
    #[attr(default = false)]
    is_secret: bool,
    #[squash]
    source: PolledUrl,
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// The body of the last answer, without white space around it.
    #[attr]
    content: OptionalSecret,
}

/// Asks again and again.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    client: HttpClient,
    content: Kept<String>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        Ok(Self {
            client: HttpClient::new(&arguments.source.client)?,
            arguments,
            content: Kept::new(ctx),
        })
    }

    fn exports(&self) -> Exports {
        let content = self.content.get();
        Exports {
            content: match self.arguments.is_secret {
                true => OptionalSecret::secret(content),
                false => OptionalSecret::plain(content),
            },
        }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let (polls, exports) = (self.arguments.source.polls(), || self.exports());
        let follow = self.content.follow(polls, &stop, || self.ask(), exports);
        follow.await;
        Ok(())
    }
}

impl graph::Fetch for Component {
    async fn fetch(&self) -> Result<(), String> {
        self.content.set(self.ask().await?);
        Ok(())
    }
}

impl Component {
    async fn ask(&self) -> Result<String, String> {
        let source = &self.arguments.source;
        let body = source.ask(&self.client, CONTENT_BYTES_MAX).await?;
        let text = std::str::from_utf8(&body);
        let text = text.map_err(|_| format!("{} answered with no UTF-8 text", source.url()))?;
        Ok(text.trim().to_owned())
    }
}
