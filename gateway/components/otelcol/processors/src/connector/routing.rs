//! Sends each item to the first route whose condition it meets.
//!
//! A route applies to the signals that its `output` lists. A route with an empty `output` drops its
//! matches. Items that no route moves go to the top-level `output`, or are dropped and counted as
//! `no_output`. All parts of a request are committed together, so a full queue on one route makes
//! the client retry the whole request.
//!
//! ```alloy
//! otelcol.connector.routing "default" {
//!     route {
//!         context   = "log"
//!         condition = "severity_number >= SEVERITY_NUMBER_ERROR"
//!
//!         output {
//!             logs = [otelcol.exporter.debug.errors.input]
//!         }
//!     }
//!
//!     output {
//!         logs = [otelcol.exporter.debug.rest.input]
//!     }
//! }
//!
//! otelcol.exporter.debug "errors" { }
//!
//! otelcol.exporter.debug "rest" { }
//! ```

mod route;

use std::{mem::take, sync::Arc};

use bytes::Bytes;
use engine::{
    batch::{
        Batch, ConsumeFuture, Consumer, MetricUnit, OtlpPayload, Refusal, Signal, StagedWrites,
        TenantAssignments, offload,
    },
    graph::{self, ComponentContext, ComponentError},
};
use otelcol_shared::{
    ConsumerHandle, ProfilesOutputBlock,
    output::SignalRouter,
    statements::{ErrorMode, client_info, report_failures},
};
use ottl::EvalError;
use protos::count_items;
use support::rate_limited_log::RateLimitedLog;

use self::route::{CompiledRoute, RouteAction, RouteBlock, RouteCondition};
use crate::decoded_metric::decoded_metric_bytes;

/// Arguments of `otelcol.connector.routing`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// What to do if a condition fails for an item: `ignore` logs the error and tries the next
    /// route, `silent` does so without logging, and `propagate` refuses the whole request.
    #[attr(default = ErrorMode::Propagate)]
    error_mode: ErrorMode,
    /// The routes, in order.
    #[block(name = "route", min = 1)]
    routes: Vec<RouteBlock>,
    /// Where to send the items that no route moves.
    #[block(default)]
    output: ProfilesOutputBlock,
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics, traces and profiles.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.connector.routing` component.
#[derive(Debug)]
pub struct Component {
    table: Arc<RoutingTable>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let mut routes = Vec::new();
        for route in &arguments.routes {
            routes.extend(
                route
                    .compile(arguments.error_mode, &ctx)
                    .map_err(|error| error.to_string())?,
            );
        }
        let combines_points = routes
            .iter()
            .any(|route: &CompiledRoute| match &route.condition {
                RouteCondition::Ottl(filter) => filter.combines_points(),
                RouteCondition::Always | RouteCondition::Header(_) => false,
            });
        for route in &routes {
            route.declare_headers(&ctx);
        }
        let table = RoutingTable {
            routes,
            combines_points,
            default: arguments.output.outputs(&ctx),
            failures: RateLimitedLog::for_component(&ctx),
            ctx,
        };
        Ok(Self {
            table: Arc::new(table),
        })
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.table.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl Consumer for Component {
    fn metric_unit(&self) -> MetricUnit {
        MetricUnit::Resource.only_if(self.table.combines_points)
    }

    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let items = batch.items();
            let size = batch.payload.uncompressed_bytes();
            let table = self.table.clone();
            let parts = offload(size as usize, move || table.split(batch)).await;
            let parts =
                parts.map_err(|error| Refusal::unavailable("not_routed", error.to_string()))??;
            let mut staged = StagedWrites::nothing();
            let mut rejected = 0;
            // A copy of some items must not allow a full queue to miss all of them.
            let is_split = parts.len() > 1;
            let has_copies = parts.iter().any(|part| part.action == RouteAction::Copy);
            let originals = has_copies.then(|| parts.clone());
            let mut results = Vec::with_capacity(parts.len());
            for RoutedPart { output, batch, .. } in parts {
                results.push(output.consume(batch).await?);
            }
            if let Some(parts) = originals
                && results.iter().any(|it| !it.effects.assignments.is_empty())
            {
                staged.effects.assignments = self.table.take_assignments(&parts, &mut results);
            }
            for mut writes in results {
                if is_split {
                    writes.mark_as_subset();
                }
                rejected += writes.rejected;
                staged.merge(writes);
            }
            staged.rejected = rejected.min(items);
            Ok(staged)
        })
    }
}

/// The items of a batch for one output.
#[derive(Clone)]
struct RoutedPart {
    output: SignalRouter,
    action: RouteAction,
    batch: Batch,
}

#[derive(Debug)]
struct RoutingTable {
    routes: Vec<CompiledRoute>,
    combines_points: bool,
    default: SignalRouter,
    failures: RateLimitedLog,
    ctx: ComponentContext,
}

impl RoutingTable {
    /// Returns the non-empty parts of a batch with their outputs.
    fn split(&self, mut rest: Batch) -> Result<Vec<RoutedPart>, Refusal> {
        let client = client_info(&rest.context);
        let mut report = |text: &str, error: &EvalError| {
            report_failures(&self.failures, self.ctx.id(), text, error)
        };
        let mut parts = Vec::new();
        for route in &self.routes {
            if !route.applies_to(&rest) {
                continue;
            }

            let (matching, others) = match &route.condition {
                RouteCondition::Header(header) if !header.matches(&rest.context) => continue,
                RouteCondition::Always | RouteCondition::Header(_) => (rest.clone(), None),
                RouteCondition::Ottl(filter) => {
                    let body = rest.payload.otlp()?.bytes();
                    let body = body.map_err(|error| Refusal::malformed(error.to_string()))?;
                    let mut memory = self.ctx.working_memory(&rest);
                    memory.reserve(body.len())?;
                    if self.combines_points && rest.signal() == Signal::Metrics {
                        memory.reserve(decoded_metric_bytes(&body))?;
                    }
                    let split = filter.partition(&body, &client, &mut report);
                    let (matching, others) = split
                        .map_err(|error| Refusal::invalid("condition_failed", error.to_string()))?;
                    (self.part_of(&rest, matching)?, Some(others))
                }
            };
            parts.push(RoutedPart {
                output: route.output.clone(),
                action: route.action,
                batch: matching,
            });
            if route.action == RouteAction::Move {
                let Some(others) = others else {
                    parts.retain(|part| part.batch.items() > 0);
                    return Ok(parts);
                };
                rest = self.part_of(&rest, others)?;
            }
        }
        parts.push(RoutedPart {
            output: self.default.clone(),
            action: RouteAction::Move,
            batch: rest,
        });
        parts.retain(|part| part.batch.items() > 0);
        Ok(parts)
    }

    /// Moves the tenant assignments out of the `results` of `parts`, and counts copies once. It
    /// starts at the end, because the items of a copy are also in the parts that are moved after it.
    fn take_assignments(
        &self,
        parts: &[RoutedPart],
        results: &mut [StagedWrites],
    ) -> TenantAssignments {
        let mut merged = TenantAssignments::default();
        let mut partial_copies = Vec::new();
        let mut moved_items = 0;
        for (part, writes) in parts.iter().zip(results).rev() {
            let (batch, signal) = (&part.batch, part.batch.signal());
            let keeps_tenant = part.output.for_signal(signal).keeps_tenant(batch, writes);
            let mut assignments = take(&mut writes.effects.assignments);
            if keeps_tenant {
                let data = self.ctx.services().tenants().measure(&batch.payload);
                assignments.complete(signal, vec![(batch.context.tenant.clone(), data)], 0);
            }

            match part.action {
                RouteAction::Copy if batch.items() < moved_items => {
                    partial_copies.push(assignments);
                }
                RouteAction::Copy => merged.add_copy(assignments),
                RouteAction::Move => {
                    merged.add_partial_copies(take(&mut partial_copies), moved_items);
                    merged.add(assignments);
                    moved_items += batch.items();
                }
            }
        }
        merged.add_partial_copies(partial_copies, moved_items);
        merged
    }

    /// Returns a batch for some items of `whole`. With all of them, it keeps the original encoding.
    fn part_of(&self, whole: &Batch, body: Vec<u8>) -> Result<Batch, Refusal> {
        let mut part = whole.clone();
        let signal = whole.payload.otlp()?.signal();
        let items = count_items(signal, &body);
        if items < whole.items() {
            self.ctx
                .working_memory(whole)
                .attach(&mut part.context, body.len())?;
            part.payload = OtlpPayload::plain(signal, items, Bytes::from(body)).into();
        }
        Ok(part)
    }
}
