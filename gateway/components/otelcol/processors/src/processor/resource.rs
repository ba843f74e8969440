//! Modifies resource attributes, with the actions of `otelcol.processor.attributes`.
//!
//! ```alloy
//! otelcol.processor.resource "default" {
//!     action {
//!         key           = "team"
//!         from_context  = "metadata.x-team"
//!         default_value = "unknown"
//!         action        = "upsert"
//!     }
//!
//!     output {
//!         logs = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::sync::Arc;

use engine::{
    batch::{Batch, CommitEffects, Consumer, Refusal},
    graph::{ComponentContext, ComponentError, ComponentPort, Processor, ProcessorComponent},
};
use otelcol_shared::{ConsumerHandle, ProfilesOutputBlock};
use protos::edit::edit_metered;

use super::{
    attributes::action::{ActionBlock, AttributeAction},
    edited::{EditedRequest, rewrite},
};

/// Arguments of `otelcol.processor.resource`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Actions to apply to the resource attributes, in order.
    #[block(name = "action")]
    actions: Vec<ActionBlock>,
    /// Where to send the processed data.
    #[block]
    output: ProfilesOutputBlock,
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics, traces and profiles.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.resource` component.
pub type Component = ProcessorComponent<ResourceEditor>;

/// The compiled actions.
#[derive(Debug)]
pub struct ResourceEditor {
    actions: Vec<AttributeAction>,
}

impl Processor for ResourceEditor {
    type Arguments = Arguments;
    type Exports = Exports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let actions = arguments.actions.iter().map(ActionBlock::compile);
        let actions = actions.inspect(|action| {
            if let Ok(action) = action {
                action.declare_header(ctx);
            }
        });
        Ok(Self {
            actions: actions.collect::<Result<_, _>>()?,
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
        let items = batch.items();
        let actions: Vec<_> = self
            .actions
            .iter()
            .map(|action| action.bind(&batch.context))
            .collect();

        rewrite(batch, ctx, |signal, body, meter| {
            let body = edit_metered(signal, body, meter, |resource| {
                resource.attributes(|list| actions.iter().for_each(|action| action.apply(list)));
            })?;
            Some(EditedRequest { body, items })
        })
    }
}
