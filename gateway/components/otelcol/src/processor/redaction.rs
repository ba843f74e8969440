//! Removes attributes that are not allowed, and masks what must not be seen in the others and in the bodies of log
//! records.
//!
//! ```alloy
//! otelcol.processor.redaction "default" {
//!     allow_all_keys = true
//!     blocked_values = ["4[0-9]{12}(?:[0-9]{3})?"]
//!
//!     url_sanitizer {
//!         enabled    = true
//!         attributes = ["url.full", "http.url"]
//!     }
//!
//!     db_sanitizer {
//!         sql {
//!             enabled    = true
//!             attributes = ["db.query.text", "db.statement"]
//!         }
//!     }
//!
//!     output {
//!         traces = [otelcol.exporter.otlphttp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlphttp "default" {
//!     client {
//!         endpoint = "http://127.0.0.1:4318"
//!     }
//! }
//! ```
//!
//! The sanitizers take ids out of URLs and literals out of statements, so that spans of the same kind have the same name.
//! The body of a log record does not say what it is: it is taken for a statement of each database that is enabled, so
//! numbers and texts in quotes go. Other logs should go another way. (The Collector takes it for a URL, too, and leaves a
//! `*` of most lines.)

mod mask;
mod rules;
mod sanitizers;
mod summary;

use std::sync::Arc;

use engine::{
    batch::{Batch, Consumer, Effects, Refusal, offload},
    graph::{ComponentContext, Port, Processing, Processor},
};
use syntax::Secret;

use self::{
    rules::Rules,
    sanitizers::{DbSanitizer, UrlSanitizer},
    summary::Summary,
};
use super::{
    super::{ConsumerHandle, DebugMetrics, Output},
    edited::{Edited, replace, request},
};

/// What may be seen: of resources, scopes, log records, spans with their events and links, and data points.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Whether attributes with any key stay.
    #[attr(default = false)]
    allow_all_keys: bool,
    /// The keys of attributes that stay. Without any, and without `allow_all_keys`, none does.
    #[attr(default)]
    allowed_keys: Vec<String>,
    /// Keys of attributes that stay as they are, whatever is in them.
    #[attr(default)]
    ignored_keys: Vec<String>,
    /// Patterns that are found in such keys.
    #[attr(default)]
    ignored_key_patterns: Vec<String>,
    /// Patterns that are found in the keys of attributes whose values are masked.
    #[attr(default)]
    blocked_key_patterns: Vec<String>,
    /// Patterns that are found in values which stay as they are.
    #[attr(default)]
    allowed_values: Vec<String>,
    /// Patterns of what is masked in values.
    #[attr(default)]
    blocked_values: Vec<String>,
    /// What stands in the place of what is masked: its digest by `md5`, `sha1`, `sha3`, `hmac-sha256` or
    /// `hmac-sha512`, and `****` without it.
    #[attr(default)]
    hash_function: String,
    /// The key for `hmac-sha256`, of 32 bytes at least, or for `hmac-sha512`, of 64.
    #[attr]
    hmac_key: Option<Secret>,
    /// Whether attributes are looked at that are no text. Where something is masked they become one.
    #[attr(default = false)]
    redact_all_types: bool,
    /// Which attributes say what was done.
    #[attr(default = Summary::None)]
    summary: Summary,
    /// What is done with URLs; without this block nothing.
    #[block]
    url_sanitizer: Option<UrlSanitizer>,
    /// What is done with statements of databases; without this block nothing.
    #[block]
    db_sanitizer: Option<DbSanitizer>,
    /// Where everything goes.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        Rules::new(self).map(drop)
    }
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes batches.
    #[attr]
    input: ConsumerHandle,
}

/// Redacts requests and hands them on.
pub type Component = Processing<Redactor>;

/// The rules, which large requests take to another thread.
#[derive(Debug)]
pub struct Redactor {
    rules: Arc<Rules>,
}

impl Processor for Redactor {
    type Arguments = Arguments;
    type Exports = Exports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let rules = Rules::new(&arguments);
        let rules = rules.map_err(|(argument, reason)| format!("{argument} {reason}"))?;
        Ok(Self {
            rules: Arc::new(rules),
        })
    }

    fn exports(&self, input: Arc<Port>) -> Exports {
        Exports {
            input: ConsumerHandle(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        ctx: &ComponentContext,
        _: &mut Effects,
    ) -> Result<(), Refusal> {
        let (signal, body) = request(batch)?;
        let rules = self.rules.clone();
        let work = offload(body.len(), move || rules.apply(signal, &body));
        let edited = work.await.map_err(|error| {
            let message = format!("nothing was redacted: {error}");
            Refusal::unavailable("not_redacted", message)
        })?;
        if let Some(body) = edited {
            let items = batch.items();
            replace(batch, ctx, Edited { body, items })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
