//! Shared by `stage.budget` and `otelcol.processor.log_budget`: the arguments, the charge for a
//! batch, and the outputs. The crate `log_budget` makes the decisions.

mod directory;
mod outputs;

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use engine::{
    batch::{CommitEffects, Tenant},
    graph::ComponentContext,
};
use log_budget::{Candidates, LineTally, Verdict};
use prometheus_client::metrics::counter::Counter;
use syntax::ByteSize;

use self::directory::{ComponentBudgets, SharedBudget};
pub use self::{
    directory::{BudgetDirectory, BudgetUsage},
    outputs::BudgetOutputs,
};
use crate::{ArgumentError, EnforcementMode, component_metrics::counter};

/// The structured metadata or attribute that holds the number of lines that a kept line stands for.
pub const SAMPLE_RATE: &str = "sample_rate";

/// The ledger reason for lines that are over the budget and have no overflow.
pub const DROP_REASON: &str = "log_budget";

/// How often idle tenants and services are removed.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// The arguments that do not depend on the data model.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct BudgetArguments {
    /// Whether a kept line of a thinned pattern gets a `sample_rate`: the number of lines that it
    /// stands for. An existing one is multiplied.
    #[attr(default = true)]
    add_sample_rate: bool,
    /// Bytes per second to keep for each tenant, in the whole cluster. A line counts with its
    /// attributes or structured metadata. The tenant limit `log_budget_bytes_per_second` overrides it.
    #[attr]
    bytes_per_second: ByteSize,
    /// `enforce` thins the lines. `observe` changes nothing, and reports what would be thinned.
    #[attr(default = EnforcementMode::Enforce)]
    mode: EnforcementMode,
}

impl BudgetArguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.bytes_per_second.bytes() == 0 {
            return Err(ArgumentError::new(
                "bytes_per_second",
                "must be greater than 0",
            ));
        }
        Ok(())
    }
}

/// The budget of one component. Its measurements survive a reload.
#[derive(Debug)]
pub struct LineBudget {
    ctx: ComponentContext,
    arguments: BudgetArguments,
    budgets: Arc<ComponentBudgets>,
    excess_lines: Counter,
    excess_bytes: Counter,
}

impl LineBudget {
    /// Builds the budget of a component.
    pub fn new(arguments: BudgetArguments, ctx: &ComponentContext) -> Self {
        Self {
            ctx: ctx.clone(),
            arguments,
            budgets: BudgetDirectory::of(ctx.services()).for_component(ctx.id()),
            excess_lines: counter(
                ctx,
                "corten_log_budget_excess_lines",
                "Number of log lines over the budget, which observe mode forwards nevertheless",
            ),
            excess_bytes: counter(
                ctx,
                "corten_log_budget_excess_bytes",
                "Bytes of the log lines over the budget, which observe mode forwards nevertheless",
            ),
        }
    }

    /// Shares the demand with the cluster and removes idle state, while the component runs.
    pub async fn maintain(&self) -> Infallible {
        let services = self.ctx.services();
        services
            .tenants()
            .share_budgets(BudgetDirectory::of(services));
        self.budgets
            .set_observing(self.arguments.mode == EnforcementMode::Observe);
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            self.budgets.expire();
        }
    }

    /// Charges the lines of a tenant. Returns `None` if the tenant has no budget, or if there is no
    /// memory for another tenant: its lines pass then.
    pub fn charge(&self, tenant: &Tenant, mut tally: LineTally) -> Option<BudgetCharge> {
        let limit = self.ctx.services().tenants().log_budget(tenant);
        let bytes_per_second = limit.unwrap_or(self.arguments.bytes_per_second.bytes());
        if bytes_per_second == 0 {
            return None;
        }

        let budget = self.budgets.for_tenant(tenant, &self.ctx)?;
        budget.lock().count(&mut tally, bytes_per_second);
        Some(BudgetCharge {
            budget,
            tally,
            bytes_per_second,
            is_stored: AtomicBool::new(false),
        })
    }

    /// Returns the verdict for each of the charged `lines`, or `None` if all pass unchanged. `add`
    /// is called for those that may be thinned, and must call [`Candidates::push`] once.
    pub fn select<T>(
        &self,
        charge: &mut BudgetCharge,
        lines: impl Iterator<Item = T>,
        add: impl FnMut(&mut Candidates, T),
        effects: &mut CommitEffects,
    ) -> Option<Vec<Verdict>> {
        let mut candidates =
            Candidates::collect(&charge.tally, charge.bytes_per_second, lines, add);
        candidates.sample_rate_key_bytes =
            (self.arguments.add_sample_rate).then_some(SAMPLE_RATE.len());
        let mut selection = charge.budget.lock().select(&mut charge.tally, candidates);
        effects.add(&self.excess_lines, selection.excess_lines);
        effects.add(&self.excess_bytes, selection.excess_bytes);
        if self.arguments.mode == EnforcementMode::Enforce {
            effects.add(&self.budgets.removed_lines, selection.excess_lines);
        }

        if !self.arguments.add_sample_rate {
            let verdicts = selection.verdicts.iter_mut();
            for verdict in verdicts.filter(|verdict| **verdict != Verdict::Overflow) {
                *verdict = Verdict::Pass;
            }
        }
        let has_effect = selection
            .verdicts
            .iter()
            .any(|verdict| *verdict != Verdict::Pass);
        (has_effect && self.arguments.mode == EnforcementMode::Enforce)
            .then_some(selection.verdicts)
    }
}

/// The charge for a batch. It is refunded unless the batch is stored, because the retries of a
/// refused batch would otherwise look like a flood.
#[derive(Debug)]
pub struct BudgetCharge {
    budget: SharedBudget,
    tally: LineTally,
    bytes_per_second: u64,
    is_stored: AtomicBool,
}

impl BudgetCharge {
    /// Whether some of the lines belong to a service that exceeds its share.
    pub fn has_candidates(&self) -> bool {
        self.tally.candidate_count() > 0
    }

    /// Makes the charge final once the batch is durable.
    pub fn keep_on_commit(self, effects: &mut CommitEffects) {
        effects.then(move || self.mark_stored());
    }

    fn mark_stored(&self) {
        self.is_stored.store(true, Ordering::Relaxed);
    }
}

impl Drop for BudgetCharge {
    fn drop(&mut self) {
        if !*self.is_stored.get_mut() {
            self.budget.lock().refund(&self.tally);
        }
    }
}

/// Interprets the `sample_rate` that a line arrives with. Anything but a number above 1 counts as 1.
pub fn prior_sample_rate(value: Option<&str>) -> f64 {
    let rate = value.and_then(|value| value.parse::<f64>().ok());
    rate.filter(|rate| rate.is_finite() && *rate > 1.0)
        .unwrap_or(1.0)
}

/// Appends one of the values that name a service.
pub fn write_service_part(service: &mut String, name: &str, value: &str) {
    let separator = if service.is_empty() { "" } else { ", " };
    service.extend([separator, name, "=", value]);
}
