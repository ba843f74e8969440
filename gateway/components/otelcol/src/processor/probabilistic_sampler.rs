//! Keeps a share of the spans and log records, and drops the others.
//!
//! Which ones is decided by a random number that all spans of a trace have in common, so that a trace is
//! kept whole, and the same one by every gateway. What is kept says how likely that was, in its
//! `tracestate` or its attributes, so that backends can count what it stands for. What is dropped is
//! counted by reason in `corten_ledger_items_total`.
//!
//! ```alloy
//! otelcol.processor.probabilistic_sampler "tenth" {
//!     sampling_percentage = 10
//!
//!     output {
//!         traces = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod threshold;
mod tracestate;

use std::{borrow::Cow, sync::Arc};

use engine::{
    batch::{Batch, Consumer, Effects, Refusal},
    graph::{ComponentContext, Port, Processing, Processor},
};
use protos::{
    AttributeValue, LogRecord, Signal, Span,
    edit::{Encoded, Message, edit},
    prometheus::parse_float,
};

use self::{
    threshold::{DIGITS, PROBABILITY_MIN, Randomness, Threshold},
    tracestate::TraceState,
};
use super::{
    super::{ConsumerHandle, DebugMetrics, Output},
    edited::{Edited, rewrite},
};

/// Attributes in which a log record says how it was sampled so far.
const THRESHOLD: &str = "sampling.threshold";
const RANDOMNESS: &str = "sampling.randomness";

/// The attribute by which a span asks to be kept, or not to be.
const PRIORITY: &str = "sampling.priority";

/// The field of a span that holds its trace state.
const TRACE_STATE: u32 = 3;

/// How much is kept, and by what it is decided.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Whether log records are told apart by their trace's id (`traceID`) or by `from_attribute` alone
    /// (`record`), with `mode = "hash_seed"`.
    #[attr(default = AttributeSource::TraceId)]
    attribute_source: AttributeSource,
    /// Whether items are dropped of which it cannot be decided: those without a random number, with a
    /// broken `tracestate`, or that were sampled before in a way that `mode` does not go on with.
    /// Otherwise they are kept.
    #[attr(default = true)]
    fail_closed: bool,
    /// The attribute by which log records without a trace are told apart, with `mode = "hash_seed"`.
    #[attr(default)]
    from_attribute: String,
    /// What is hashed with each trace's id. Gateways that are to keep the same traces need the same
    /// number, and one behind the other that are to keep a share each need different ones.
    #[attr(default = 0)]
    hash_seed: u32,
    /// `hash_seed` decides by a hash of the trace's id, `proportional` and `equalizing` by the random
    /// number in it, as OpenTelemetry's samplers do: `proportional` keeps the stated share of what comes,
    /// `equalizing` the stated share of what there was before anybody sampled. (Alloy's page names
    /// another default; its code has this one.)
    #[attr(default = Mode::HashSeed)]
    mode: Mode,
    /// The share that is kept, in per cent; from 100 on everything is.
    #[attr(default = 0.0)]
    sampling_percentage: f32,
    /// Hexadecimal digits of the thresholds that items carry, from 1 to 14.
    #[attr(default = 4)]
    sampling_precision: u32,
    /// The attribute in which log records state a share of their own, in per cent up to 100. Other values
    /// do not count.
    #[attr(default)]
    sampling_priority: String,
    /// Where spans and log records go. Metrics are refused: there is no sampling of them.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// By what log records are told apart.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttributeSource {
    /// Their trace's id, if they have one.
    #[keyword("traceID")]
    TraceId,
    /// An attribute.
    #[keyword("record")]
    Record,
}

/// How it is decided.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// By a hash.
    #[keyword("hash_seed", "")]
    HashSeed,
    /// By the random number of the trace, as a share of what there was at first.
    #[keyword("equalizing")]
    Equalizing,
    /// By the random number of the trace, as a share of what comes.
    #[keyword("proportional")]
    Proportional,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        let share = f64::from(self.sampling_percentage) / 100.0;
        if !share.is_finite() || share < 0.0 {
            return Err(("sampling_percentage", "must be 0 or more".to_owned()));
        }
        if share > 0.0 && share < PROBABILITY_MIN {
            let reason = "is too small to be stated with 14 hexadecimal digits";
            return Err(("sampling_percentage", reason.to_owned()));
        }
        match (1..=DIGITS).contains(&self.sampling_precision) {
            true => Ok(()),
            false => Err(("sampling_precision", "must be from 1 to 14".to_owned())),
        }
    }
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes logs and traces.
    #[attr]
    input: ConsumerHandle,
}

/// Decides and hands on what is kept.
pub type Component = Processing<Sampler>;

impl Processor for Sampler {
    type Arguments = Arguments;
    type Exports = Exports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        Ok(Self::of(&arguments))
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
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let (signal, items) = (batch.payload.otlp()?.signal(), batch.items());
        if signal == Signal::Metrics {
            let message = "metrics cannot be sampled: lead them past the probabilistic_sampler";
            return Err(Refusal::invalid("not_sampled", message));
        }
        let mut dropped = Dropped::default();
        rewrite(batch, ctx, |signal, body| {
            let body = self.edit(signal, body, &mut dropped)?;
            let items = items.saturating_sub(dropped.iter().sum());
            Some(Edited { body, items })
        })?;
        let tenant = &batch.context.tenant;
        for (reason, name) in Reason::ALL {
            effects.dropped(ctx.id(), signal, tenant, name, dropped[reason as usize]);
        }
        Ok(())
    }
}

/// Why an item is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    /// Its random number does not reach the threshold.
    Sampled,
    /// It asks for it.
    Priority,
    /// It cannot be decided.
    Undecided,
}

impl Reason {
    const ALL: [(Self, &'static str); 3] = [
        (Self::Sampled, "sampled"),
        (Self::Priority, "sampling_priority"),
        (Self::Undecided, "sampling_undecided"),
    ];
}

/// Items that were dropped, by reason.
type Dropped = [u64; Reason::ALL.len()];

/// The rules, ready to be applied.
#[derive(Debug)]
pub struct Sampler {
    method: Method,
    fail_closed: bool,
    precision: u32,
    /// Whether log records are told apart by their trace.
    by_trace: bool,
    from_attribute: String,
    priority: String,
}

#[derive(Debug)]
enum Method {
    Never,
    Hash { seed: u32, threshold: Threshold },
    Equalizing(Threshold),
    Proportional(f64),
}

/// How an item says that it was sampled so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Past {
    threshold: Option<Threshold>,
    randomness: Option<Randomness>,
}

/// What is known of an item.
#[derive(Default)]
struct Item<'a> {
    /// None if it cannot be read.
    past: Option<Past>,
    trace_id: Option<&'a [u8; 16]>,
    /// What else tells it from others.
    attribute: Option<Cow<'a, [u8]>>,
    /// The threshold that it asks for.
    wish: Option<Threshold>,
}

/// What becomes of an item: it is kept with this past, or as it is, or dropped.
type Fate = Result<Option<Past>, Reason>;

impl Sampler {
    fn of(arguments: &Arguments) -> Self {
        // A share above everything is everything.
        let percentage = arguments.sampling_percentage.min(100.0);
        let share = f64::from(percentage) / 100.0;
        let method = match arguments.mode {
            _ if percentage == 0.0 => Method::Never,
            Mode::Equalizing => {
                let threshold = Threshold::of_probability(share, arguments.sampling_precision);
                threshold.map_or(Method::Never, Method::Equalizing)
            }
            Mode::Proportional => Method::Proportional(share),
            Mode::HashSeed => {
                const BUCKETS: u16 = 1 << 14;
                // In single precision and cut off, as the Collector has always done it.
                let kept = (percentage * (f32::from(BUCKETS) / 100.0)) as u64;
                match kept {
                    0 => Method::Never,
                    kept => Method::Hash {
                        seed: arguments.hash_seed,
                        threshold: Threshold::of_14_bits(u64::from(BUCKETS) - kept),
                    },
                }
            }
        };
        Self {
            method,
            fail_closed: arguments.fail_closed,
            precision: arguments.sampling_precision,
            by_trace: arguments.attribute_source == AttributeSource::TraceId,
            from_attribute: arguments.from_attribute.clone(),
            priority: arguments.sampling_priority.clone(),
        }
    }

    /// What is kept of a request, or none if it stays as it is.
    fn edit(&self, signal: Signal, body: &[u8], dropped: &mut Dropped) -> Option<Vec<u8>> {
        edit(signal, body, |resource| {
            resource.each(&mut |scope| {
                scope.each(&mut |item| match signal {
                    Signal::Traces => self.span(item, dropped),
                    _ => self.log_record(item, dropped),
                });
            });
        })
    }

    fn span(&self, message: &mut Message<'_, '_>, dropped: &mut Dropped) {
        let span = Span::new(message.bytes());
        let mut state = TraceState::parse(span.trace_state());
        let item = Item {
            past: state.as_ref().map(|state| Past {
                threshold: state.threshold,
                randomness: state.randomness,
            }),
            trace_id: trace_id(span.trace_id()),
            attribute: None,
            wish: span
                .attributes()
                .get(PRIORITY)
                .and_then(|value| wish(&value)),
        };
        match (self.decide(&item, true), &mut state) {
            (Err(reason), _) => {
                dropped[reason as usize] += 1;
                message.remove();
            }
            (Ok(Some(past)), Some(state)) => {
                (state.threshold, state.randomness) = (past.threshold, past.randomness);
                let text = state.text();
                if text != span.trace_state() {
                    message.set_text(TRACE_STATE, text);
                }
            }
            (Ok(_), _) => {}
        }
    }

    fn log_record(&self, message: &mut Message<'_, '_>, dropped: &mut Dropped) {
        let record = LogRecord::new(message.bytes());
        let attribute = |key: &str| record.attributes().get(key);
        let past = past(attribute(THRESHOLD), attribute(RANDOMNESS));
        let item = Item {
            past,
            trace_id: trace_id(record.trace_id()).filter(|_| self.by_trace || !self.hashes()),
            attribute: match &*self.from_attribute {
                "" => None,
                key => attribute(key).and_then(|value| bytes(&value)),
            },
            wish: match &*self.priority {
                "" => None,
                key => attribute(key).and_then(|value| self.share(&value)),
            },
        };
        match self.decide(&item, false) {
            Err(reason) => {
                dropped[reason as usize] += 1;
                message.remove();
            }
            Ok(Some(new)) if Some(new) != past => message.attributes(|list| {
                if let Some(threshold) = new.threshold {
                    list.set(THRESHOLD, Encoded::from(&*threshold.text()));
                }
                if let Some(randomness) = new.randomness {
                    list.set(RANDOMNESS, Encoded::from(&*randomness.text()));
                }
            }),
            Ok(_) => {}
        }
    }

    fn hashes(&self) -> bool {
        matches!(self.method, Method::Hash { .. })
    }

    /// Decides, in the steps of the Collector's sampler. A span says by which number it was decided even
    /// if it had none.
    fn decide(&self, item: &Item<'_>, is_span: bool) -> Fate {
        let (mut past, randomness) = self.randomness(item, is_span);
        let mut is_decidable = randomness.is_some() && item.past.is_some();
        if self.hashes() {
            // Who sampled before by another method would be counted wrong.
            is_decidable &= item.past == Some(Past::default());
        }
        let number = randomness.unwrap_or(Randomness::KEPT);
        if let Some(past) = &mut past
            && is_decidable
            && past
                .threshold
                .is_some_and(|threshold| !threshold.keeps(number))
        {
            // It should have been dropped before: its threshold is a lie.
            past.threshold = None;
            is_decidable = false;
        }
        let threshold = match (is_decidable, self.fail_closed) {
            (true, _) => self.threshold(past.unwrap_or_default()),
            (false, true) => Threshold::NEVER,
            (false, false) => Threshold::ALWAYS,
        };
        let threshold = item.wish.unwrap_or(threshold);
        if !threshold.keeps(number) {
            return Err(match (item.wish, is_decidable) {
                (Some(_), _) => Reason::Priority,
                (None, true) => Reason::Sampled,
                (None, false) => Reason::Undecided,
            });
        }
        Ok(past.map(|past| Past {
            // What was left out before cannot come back.
            threshold: past.threshold.max(Some(threshold)),
            ..past
        }))
    }

    /// The random number of an item, and its past as it is to be gone on with, if it is.
    fn randomness(&self, item: &Item<'_>, is_span: bool) -> (Option<Past>, Option<Randomness>) {
        let past = item.past;
        let seed = match self.method {
            Method::Never => return (past, Some(Randomness::KEPT)),
            Method::Equalizing(_) | Method::Proportional(_) => {
                let stated = past.and_then(|past| past.randomness);
                let of_trace = || past.and(item.trace_id).map(Randomness::of_trace);
                return (past, stated.or_else(of_trace));
            }
            Method::Hash { seed, .. } => seed,
        };
        let trace_id = item.trace_id.map(|id| &id[..]);
        let hashed = trace_id.or(item.attribute.as_deref());
        let hashed = hashed.map(|bytes| Randomness::of_hash(bytes, seed));
        let stated = hashed.or(is_span.then_some(Randomness::KEPT));
        let past = past
            .filter(|past| *past == Past::default())
            .map(|past| Past {
                randomness: stated,
                ..past
            });
        (past, hashed)
    }

    /// The threshold for an item with this past.
    fn threshold(&self, past: Past) -> Threshold {
        match self.method {
            Method::Never => Threshold::NEVER,
            Method::Hash { threshold, .. } => threshold,
            Method::Equalizing(threshold) => past.threshold.map_or(threshold, |p| p.max(threshold)),
            Method::Proportional(share) => {
                let before = past.threshold.map_or(1.0, Threshold::probability);
                let threshold = Threshold::of_probability(before * share, self.precision);
                threshold.unwrap_or(Threshold::NEVER)
            }
        }
    }

    /// The threshold for the share that a log record asks for.
    fn share(&self, value: &AttributeValue<'_>) -> Option<Threshold> {
        let percentage = match value {
            AttributeValue::Int(value) => *value as f64,
            AttributeValue::Double(value) => *value,
            _ => return None,
        };
        Threshold::of_probability(percentage / 100.0, self.precision)
    }
}

/// The id of a trace, if it is one.
fn trace_id(bytes: &[u8]) -> Option<&[u8; 16]> {
    let id: Option<&[u8; 16]> = bytes.try_into().ok();
    id.filter(|id| **id != [0; 16])
}

/// Whether a span asks to be kept or dropped. Who sent it may have lost the type.
fn wish(value: &AttributeValue<'_>) -> Option<Threshold> {
    let number = match value {
        AttributeValue::Int(value) => *value as f64,
        AttributeValue::Double(value) => *value,
        AttributeValue::Text(text) => parse_float(text.as_bytes())?,
        _ => return None,
    };
    match number {
        0.0 => Some(Threshold::NEVER),
        number if number > 0.0 => Some(Threshold::ALWAYS),
        _ => None,
    }
}

/// How a log record says that it was sampled; none if it says something broken.
fn past(
    threshold: Option<AttributeValue<'_>>,
    randomness: Option<AttributeValue<'_>>,
) -> Option<Past> {
    let text = |value: Option<AttributeValue<'_>>| match value {
        Some(AttributeValue::Text(text)) if !text.is_empty() => Some(text.to_owned()),
        _ => None,
    };
    let threshold = text(threshold).map(|text| Threshold::parse(&text));
    let randomness = text(randomness).map(|text| Randomness::parse(&text));
    match (threshold, randomness) {
        (Some(None), _) | (_, Some(None)) => None,
        (threshold, randomness) => Some(Past {
            threshold: threshold.flatten(),
            randomness: randomness.flatten(),
        }),
    }
}

/// What of an attribute is hashed.
fn bytes<'a>(value: &AttributeValue<'a>) -> Option<Cow<'a, [u8]>> {
    let bytes = match value {
        AttributeValue::Bytes(bytes) => Cow::Borrowed(*bytes),
        value => match value.to_text() {
            Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
            Cow::Owned(text) => Cow::Owned(text.into_bytes()),
        },
    };
    Some(bytes).filter(|bytes| !bytes.is_empty())
}

#[cfg(test)]
mod tests;
