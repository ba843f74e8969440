//! Modifies the attributes of log records, spans and data points.
//!
//! The encoded request is edited without being fully decoded. If nothing changes, it is forwarded
//! as received, without recompression.
//!
//! ```alloy
//! otelcol.processor.attributes "default" {
//!     action {
//!         key    = "env"
//!         value  = "prod"
//!         action = "insert"
//!     }
//!
//!     action {
//!         key    = "user.email"
//!         action = "hash"
//!     }
//!
//!     output {
//!         logs    = [otelcol.exporter.otlp.default.input]
//!         metrics = [otelcol.exporter.otlp.default.input]
//!         traces  = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

pub(super) mod action;

use std::sync::Arc;

use engine::{
    batch::{Batch, BatchContext, CommitEffects, Consumer, Refusal},
    graph::{ComponentContext, ComponentError, ComponentPort, Processor, ProcessorComponent},
};
use otelcol_shared::{ConsumerHandle, DebugMetrics, OutputBlock};
use protos::{
    MemoryMeter, Resource, Scope, Signal,
    edit::{Message, edit_metered},
};
use support::ArgumentError;

use self::action::{ActionBlock, AttributeAction, BoundAction};
use super::{
    edited::{EditedRequest, rewrite},
    matching::{ItemSelection, MatchBlock},
};

/// Arguments of `otelcol.processor.attributes`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Actions to apply to the attributes, in order.
    #[block(name = "action")]
    actions: Vec<ActionBlock>,
    /// Applies the actions only to matching items. `exclude` takes precedence.
    #[block]
    include: Option<MatchBlock>,
    /// Skips the actions for matching items.
    #[block]
    exclude: Option<MatchBlock>,
    /// Where to send the processed data.
    #[block]
    output: OutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        self.selections().map(drop)
    }

    /// Compiles the item selection for each signal that has an output.
    fn selections(&self) -> Result<Vec<(Signal, ItemSelection)>, ArgumentError> {
        let outputs = [
            (Signal::Logs, &self.output.logs),
            (Signal::Metrics, &self.output.metrics),
            (Signal::Traces, &self.output.traces),
        ];
        let led = outputs.into_iter().filter(|(_, output)| !output.is_empty());
        led.map(|(signal, _)| {
            let selection =
                ItemSelection::new(signal, self.include.as_ref(), self.exclude.as_ref())?;
            Ok((signal, selection))
        })
        .collect()
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics and traces.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.attributes` component.
pub type Component = ProcessorComponent<AttributeEditor>;

impl Processor for AttributeEditor {
    type Arguments = Arguments;
    type Exports = Exports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let processor = Self::compile(&arguments)?;
        for action in processor.actions.iter() {
            action.declare_header(ctx);
        }
        Ok(processor)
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
        let items = batch.items();
        let context = batch.context.clone();
        rewrite(batch, ctx, |signal, body, meter| {
            let body = self.edit(signal, body, &context, meter)?;
            Some(EditedRequest { body, items })
        })
    }
}

/// The compiled actions and item selections.
#[derive(Debug)]
pub struct AttributeEditor {
    actions: Vec<AttributeAction>,
    selections: Vec<(Signal, ItemSelection)>,
}

impl AttributeEditor {
    fn compile(arguments: &Arguments) -> Result<Self, ArgumentError> {
        let actions = arguments.actions.iter().map(ActionBlock::compile);
        Ok(Self {
            actions: actions.collect::<Result<_, _>>()?,
            selections: arguments.selections()?,
        })
    }

    /// Returns the edited request, or `None` if nothing changes.
    fn edit(
        &self,
        signal: Signal,
        body: &[u8],
        context: &BatchContext,
        meter: &mut dyn MemoryMeter,
    ) -> Option<Vec<u8>> {
        let (_, selection) = self.selections.iter().find(|(of, _)| *of == signal)?;
        let actions: Vec<BoundAction<'_>> = self.actions.iter().map(|a| a.bind(context)).collect();
        let actions = &*actions;
        edit_metered(signal, body, meter, |resource| {
            let Some(open) = selection.resource(Resource::new(resource.bytes())) else {
                return;
            };
            resource.each(&mut |scope| {
                let Some(open) = selection.scope(open, Scope::new(scope.bytes())) else {
                    return;
                };
                scope.each(&mut |entry| {
                    if !selection.entry(open, entry.bytes()) {
                        return;
                    }
                    match signal {
                        Signal::Metrics => entry.each(&mut |point| apply_actions(actions, point)),
                        Signal::Logs | Signal::Traces => apply_actions(actions, entry),
                    }
                });
            });
        })
    }
}

/// Applies the actions to an item.
fn apply_actions<'a>(actions: &'a [BoundAction<'a>], item: &mut Message<'_, 'a>) {
    item.attributes(|list| actions.iter().for_each(|action| action.apply(list)));
}

#[cfg(test)]
mod tests;
