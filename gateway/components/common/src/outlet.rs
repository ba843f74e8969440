//! Where telemetry of a source goes that can wait: the same is offered until it is taken.

use std::{collections::BTreeMap, sync::Arc};

use engine::{
    batch::{Batch, Context, Effects, Payload, RefusalKind, Reservation, Tenant, With},
    delivery::Intake,
    graph::{ComponentContext, Fanout},
    ledger::Outcome,
    services::Services,
};
use protos::Signal;
use tokio::time::sleep;

use crate::receivers::loki::{LogsReceiver, fanout};

/// The way out of a source.
#[derive(Clone, Debug)]
pub struct Outlet {
    intake: Intake,
    outputs: Fanout,
    services: Services,
}

/// How many lines a source has dropped by itself, by the reason.
pub type Drops = BTreeMap<&'static str, u64>;

/// What goes with lines.
#[derive(Clone, Debug, Default)]
pub struct Attached {
    /// What is noted in the commit with which they are durable.
    pub notes: Vec<(wal::Tally, u64)>,
    /// Others that were dropped: they are counted when these are on disk.
    pub drops: Drops,
    /// Memory that they take.
    pub reservation: Option<Arc<Reservation>>,
}

impl Outlet {
    /// The way from the component that stands here to these receivers.
    pub fn new(ctx: &ComponentContext, forward_to: &[LogsReceiver]) -> Self {
        Self::to(ctx, fanout(forward_to).of(ctx))
    }

    /// The way from the component that stands here to its outputs.
    pub fn to(ctx: &ComponentContext, outputs: Fanout) -> Self {
        Self {
            intake: Intake::new(ctx),
            outputs,
            services: ctx.services().clone(),
        }
    }

    /// Hands log lines on, again and again until they are on disk.
    pub async fn forward(&self, payload: impl Into<Payload>, attached: Attached) {
        let payload = payload.into();
        let mut effects = Effects::default();
        for (reason, items) in &attached.drops {
            let nobody = Tenant::default();
            effects.dropped(
                self.intake.component(),
                Signal::Logs,
                &nobody,
                reason,
                *items,
            );
        }
        let with = With {
            consumer: self.outputs.clone(),
            appends: Vec::new(),
            effects,
        };
        loop {
            let context = Context {
                reservation: attached.reservation.clone(),
                ..Context::default()
            };
            let batch = Batch {
                context,
                payload: payload.clone(),
            };
            let lines = batch.items();
            let notes = attached.notes.clone();
            let taken = self.intake.submit_noting(&with, batch, notes);
            let refusal = match taken.await {
                Ok(_) => return,
                Err(refusal) => refusal,
            };
            match refusal.kind {
                RefusalKind::Unavailable { retry_after }
                | RefusalKind::Throttled { retry_after } => {
                    sleep(retry_after).await;
                }
                _ => {
                    let component = &**self.intake.component();
                    let labels = labels(&payload);
                    tracing::error!(
                        component,
                        lines,
                        labels,
                        "permanent error, dropped: {refusal}"
                    );
                    self.refused("permanent_error", lines);
                    for (tally, change) in attached.notes {
                        tally.add(change);
                    }
                    return;
                }
            }
        }
    }

    /// Counts lines that were dropped where nothing is left to hand on.
    pub fn dropped(&self, drops: Drops) {
        let (component, nobody) = (self.intake.component(), Tenant::default());
        for (reason, lines) in drops {
            for outcome in [Outcome::Accepted, Outcome::Dropped(reason)] {
                let ledger = self.services.ledger();
                ledger.count(component, Signal::Logs, &nobody, outcome, lines);
            }
        }
    }

    /// Counts lines that never got as far as being handed on.
    pub fn refused(&self, reason: &'static str, lines: u64) {
        let nobody = Tenant::default();
        self.intake.refused(Signal::Logs, &nobody, reason, lines);
    }
}

/// Which lines these are, if that can be said in a few words.
fn labels(payload: &Payload) -> String {
    let stream = payload.loki().ok().and_then(|loki| loki.streams().first());
    stream.map_or_else(String::new, |stream| stream.labels.to_string())
}
