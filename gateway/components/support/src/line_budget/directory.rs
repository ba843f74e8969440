//! The state of all log budgets in the process, which gossip, status and the web UI read.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use engine::{
    batch::Tenant,
    graph::ComponentContext,
    services::Services,
    tenancy::{BudgetGossip, ReportLimits},
};
use log_budget::{BudgetKey, NodeDemand, PeerReports, ServiceUsage, TenantBudget};
use parking_lot::{Mutex, RwLock};
use prometheus_client::metrics::counter::Counter;

use crate::clock;

pub(super) type SharedBudget = Arc<Mutex<TenantBudget>>;

/// The budget of one component and tenant, as this node sees it.
#[derive(Clone, Debug)]
pub struct BudgetUsage {
    /// The component's ID.
    pub component: Arc<str>,
    /// The tenant.
    pub tenant: Tenant,
    /// Whether the component only reports what it would thin.
    pub is_observing: bool,
    /// The budget for the whole cluster.
    pub bytes_per_second: u64,
    /// Busiest first.
    pub services: Vec<ServiceUsage>,
}

/// The budgets by component ID. The instances of a component own them.
#[derive(Debug, Default)]
pub struct BudgetDirectory(Mutex<HashMap<Arc<str>, Weak<ComponentBudgets>>>);

impl BudgetDirectory {
    /// The directory of the process.
    pub fn of(services: &Services) -> Arc<Self> {
        services.shared_state()
    }

    pub(super) fn for_component(&self, id: &Arc<str>) -> Arc<ComponentBudgets> {
        let mut components = self.0.lock();
        if let Some(budgets) = components.get(id).and_then(Weak::upgrade) {
            return budgets;
        }
        components.retain(|_, budgets| budgets.strong_count() > 0);
        let budgets = Arc::default();
        components.insert(id.clone(), Arc::downgrade(&budgets));
        budgets
    }

    fn components(&self) -> Vec<(Arc<str>, Arc<ComponentBudgets>)> {
        let components = self.0.lock();
        let entries = components.iter();
        entries
            .filter_map(|(id, budgets)| Some((id.clone(), budgets.upgrade()?)))
            .collect()
    }

    /// The number of lines that each component has removed from its main output, if any. The ledger
    /// does not have those that went to `overflow_to`.
    pub fn removed_lines(&self) -> BTreeMap<String, u64> {
        let components = self.components().into_iter();
        components
            .map(|(id, budgets)| (id.to_string(), budgets.removed_lines.get()))
            .filter(|(_, lines)| *lines > 0)
            .collect()
    }

    /// Describes the budgets that have had lines recently, with up to `patterns_max` patterns for
    /// each service. Patterns contain log text, so only the live view's permission may show them.
    pub fn usage(&self, patterns_max: usize) -> Vec<BudgetUsage> {
        let mut usage = Vec::new();
        for (component, budgets) in self.components() {
            for (tenant, budget) in budgets.tenants() {
                let budget = budget.lock();
                usage.push(BudgetUsage {
                    component: component.clone(),
                    tenant,
                    is_observing: budgets.is_observing.load(Ordering::Relaxed),
                    bytes_per_second: budget.bytes_per_second(),
                    services: budget.usage(current_second(), patterns_max),
                });
            }
        }
        usage.sort_by(|left, right| {
            (&left.component, &left.tenant).cmp(&(&right.component, &right.tenant))
        });
        usage
    }
}

impl BudgetGossip for BudgetDirectory {
    fn exchange(&self, peers: &HashMap<u64, f64>, limits: ReportLimits) -> Vec<(u64, f64)> {
        let mut peers = PeerReports::decode(peers.iter().map(|(key, sum)| (*key, *sum)));
        let mut own = NodeDemand::default();
        for (component, budgets) in self.components() {
            for (tenant, budget) in budgets.tenants() {
                let key = BudgetKey::new(&component, tenant.as_str());
                let peers = peers.take(key);
                budget
                    .lock()
                    .exchange(current_second(), key, peers, &mut own);
            }
        }
        own.encode(limits.entries, limits.negligible)
    }
}

/// The budget of each tenant of one component.
#[derive(Debug, Default)]
pub(super) struct ComponentBudgets {
    tenants: RwLock<HashMap<Tenant, SharedBudget>>,
    is_observing: AtomicBool,
    /// Unlike the metric, it does not count in observe mode.
    pub(super) removed_lines: Counter,
}

impl ComponentBudgets {
    pub(super) fn set_observing(&self, is_observing: bool) {
        self.is_observing.store(is_observing, Ordering::Relaxed);
    }

    /// Returns `None` if the tenant is new, and there is no memory for it.
    pub(super) fn for_tenant(
        &self,
        tenant: &Tenant,
        ctx: &ComponentContext,
    ) -> Option<SharedBudget> {
        if let Some(budget) = self.tenants.read().get(tenant) {
            return Some(budget.clone());
        }
        let budget = TenantBudget::new(current_second(), ctx.state_charge(tenant))?;
        let mut tenants = self.tenants.write();
        let entry = tenants.entry(tenant.clone());
        Some(
            entry
                .or_insert_with(|| Arc::new(Mutex::new(budget)))
                .clone(),
        )
    }

    /// A copy, so that no batch waits for the map while another tenant's budget is locked.
    fn tenants(&self) -> Vec<(Tenant, SharedBudget)> {
        let tenants = self.tenants.read();
        tenants
            .iter()
            .map(|(tenant, budget)| (tenant.clone(), budget.clone()))
            .collect()
    }

    pub(super) fn expire(&self) {
        for (tenant, budget) in self.tenants() {
            let is_in_use = budget.lock().expire(current_second());
            if !is_in_use {
                self.tenants.write().remove(&tenant);
            }
        }
    }
}

fn current_second() -> i64 {
    clock::milliseconds() / 1000
}
