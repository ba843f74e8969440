//! Removes attributes that are not on an allowlist, and masks sensitive values in attributes and
//! log bodies.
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
//! The sanitizers remove IDs from URLs and literals from database statements, which reduces the
//! cardinality of span names. A log body has no type information, so it is treated as a statement
//! of every enabled database and loses its numbers and quoted strings. Route other logs around this
//! processor. The Collector also treats bodies as URLs, which reduces most lines to `*`; Corten
//! does not.

mod mask;
mod rules;
mod sanitizers;
mod summary;

use std::sync::Arc;

use engine::{
    batch::{Batch, CommitEffects, Consumer, Refusal, offload},
    graph::{ComponentContext, ComponentError, ComponentPort, Processor, ProcessorComponent},
};
use otelcol_shared::{ConsumerHandle, DebugMetrics, OutputBlock};
use support::ArgumentError;
use syntax::Secret;

use self::{
    rules::RedactionRules,
    sanitizers::{DbSanitizer, UrlSanitizer},
    summary::SummaryLevel,
};
use super::edited::{EditedRequest, replace, request};

/// Arguments of `otelcol.processor.redaction`. They apply to the attributes of resources, scopes,
/// log records, spans, span events, span links, data points and exemplars.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Whether to keep all attributes, disabling the allowlist.
    #[attr(default = false)]
    allow_all_keys: bool,
    /// Attribute keys to keep. If this is empty and `allow_all_keys` is `false`, all attributes are
    /// removed. It judges the top-level keys of attributes, and all keys of a log body.
    #[attr(default)]
    allowed_keys: Vec<String>,
    /// Attribute keys that are never removed or masked.
    #[attr(default)]
    ignored_keys: Vec<String>,
    /// Regular expressions for attribute keys that are never removed or masked.
    #[attr(default)]
    ignored_key_patterns: Vec<String>,
    /// Regular expressions for keys, at any depth, whose whole values are masked. In an array or map,
    /// each element is masked.
    #[attr(default)]
    blocked_key_patterns: Vec<String>,
    /// Regular expressions for values that are never masked.
    #[attr(default)]
    allowed_values: Vec<String>,
    /// Regular expressions for the parts of values to mask, also inside arrays and maps.
    #[attr(default)]
    blocked_values: Vec<String>,
    /// Hash that replaces masked text: `md5`, `sha1`, `sha3`, `hmac-sha256` or `hmac-sha512`. If
    /// empty, the replacement is `masking_string`.
    #[attr(default)]
    hash_function: String,
    /// HMAC key. It must have at least 32 bytes for `hmac-sha256` and 64 for `hmac-sha512`.
    #[attr]
    hmac_key: Option<Secret>,
    /// The replacement for masked text if there is no `hash_function`.
    #[attr(default = "****")]
    masking_string: String,
    /// Whether to also check the numbers, booleans and bytes in attributes. A masked one becomes a
    /// string.
    #[attr(default = false)]
    redact_all_types: bool,
    /// Level of detail of the attributes that summarize the redaction.
    #[attr(default = SummaryLevel::None)]
    summary: SummaryLevel,
    /// Configures URL sanitization, which is off by default.
    #[block]
    url_sanitizer: Option<UrlSanitizer>,
    /// Configures database statement sanitization, which is off by default.
    #[block]
    db_sanitizer: Option<DbSanitizer>,
    /// Where to send the processed data.
    #[block]
    output: OutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        RedactionRules::new(self).map(drop)
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics and traces.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.redaction` component.
pub type Component = ProcessorComponent<RedactionProcessor>;

/// Holds the rules in an `Arc`, because large requests are redacted on a blocking thread.
#[derive(Debug)]
pub struct RedactionProcessor {
    rules: Arc<RedactionRules>,
}

impl Processor for RedactionProcessor {
    type Arguments = Arguments;
    type Exports = Exports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let rules = RedactionRules::new(&arguments)?;
        Ok(Self {
            rules: Arc::new(rules),
        })
    }

    fn exports(&self, input: Arc<ComponentPort>) -> Exports {
        Exports {
            input: ConsumerHandle(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        ctx: &ComponentContext,
        _: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        let (signal, body) = request(batch)?;
        let rules = self.rules.clone();
        let mut memory = ctx.working_memory(batch);
        let work = offload(body.len(), move || {
            (rules.apply(signal, &body, &mut memory), memory)
        });
        let (edited, memory) = work.await.map_err(|error| {
            let message = format!("failed to redact request: {error}");
            Refusal::unavailable("not_redacted", message)
        })?;
        memory.check()?;
        if let Some(body) = edited {
            let items = batch.items();
            replace(batch, memory, EditedRequest { body, items })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
