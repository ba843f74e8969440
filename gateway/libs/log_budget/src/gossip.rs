//! The demand that nodes report to each other. It is part of the protocol between nodes.
//!
//! A report is a list of keys and numbers, which the receiver adds up over all peers. For each
//! budget it names the largest services, as fractions of the budget, and gives the sum of the
//! others. Under a second key, it repeats the parts that arrive late, by their lag. Under a third,
//! it gives the bytes that were kept of late lines and of floods, by period. Whatever a report omits counts as
//! nothing, so that more is kept.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_64;

const SERVICE_BITS: u32 = 28;
const SERVICE_MASK: u64 = (1 << SERVICE_BITS) - 1;

/// The keys of tenant limits have 48 bits, so this one tells the two kinds apart.
const BUDGET_MARK: u64 = 1 << 63;

/// Inverted in the keys of late demand, in which the lag takes the place of the service.
const LATE_MARK: u64 = 1 << 62;

/// Inverted in the keys of kept bytes, in which the period takes the place of the service.
const SPENDING_MARK: u64 = 1 << 61;

/// The resolution of a lag. A lower one counts as none.
pub(crate) const LAG_STEP_SECONDS: i64 = 8;

/// Takes the place of a service in the key for the sum of the services that are not named.
const REST_SUM: u64 = 0;

/// The keys between this one and [`REST_SUM`] are reserved, and are skipped.
const FIRST_SERVICE: u64 = 2;

/// Identifies the budget of one component and tenant on all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BudgetKey(u64);

impl BudgetKey {
    /// The key of a component ID and a tenant.
    pub fn new(component: &str, tenant: &str) -> Self {
        Self(xxh3_64(format!("{tenant}/{component}").as_bytes()) & !SERVICE_MASK | BUDGET_MARK)
    }
}

/// The part of a key that names the service with this hash.
pub(crate) fn service_key(service: u64) -> u64 {
    (service & SERVICE_MASK).max(FIRST_SERVICE)
}

/// The sums of the peers' reports for all budgets.
#[derive(Debug)]
pub struct PeerReports(HashMap<u64, HashMap<u64, f64>>);

impl PeerReports {
    /// Groups the sums by budget. Other keys are skipped.
    pub fn decode(sums: impl Iterator<Item = (u64, f64)>) -> Self {
        let mut budgets = HashMap::<u64, HashMap<u64, f64>>::new();
        for (key, sum) in sums.filter(|(key, _)| key & BUDGET_MARK != 0) {
            let entries = budgets.entry(key & !SERVICE_MASK).or_default();
            entries.insert(key & SERVICE_MASK, sum);
        }
        Self(budgets)
    }

    /// Removes and returns the demand for one budget.
    pub fn take(&mut self, budget: BudgetKey) -> PeerDemand {
        let mut services = self.0.remove(&budget.0).unwrap_or_default();
        let rest_sum = services.remove(&REST_SUM).unwrap_or_default();
        services.retain(|service, _| *service >= FIRST_SERVICE);
        PeerDemand {
            services,
            rest_sum,
            late: self.0.remove(&(budget.0 ^ LATE_MARK)).unwrap_or_default(),
            spending: (self.0.remove(&(budget.0 ^ SPENDING_MARK))).unwrap_or_default(),
        }
    }
}

/// The demand on the other nodes for one budget, in fractions of it.
#[derive(Clone, Debug, Default)]
pub struct PeerDemand {
    /// By [`service_key`].
    pub(crate) services: HashMap<u64, f64>,
    rest_sum: f64,
    /// The parts of both that arrive late, by the steps of their lag.
    late: HashMap<u64, f64>,
    /// The kept bytes in seconds of the budget, by the lowest bits of their period.
    spending: HashMap<u64, f64>,
}

impl PeerDemand {
    pub(crate) fn of_service(&self, service: u64) -> f64 {
        self.services
            .get(&service_key(service))
            .copied()
            .unwrap_or_default()
    }

    /// The kept bytes by period. That of a peer whose clock is ahead is taken for a very old one.
    pub(crate) fn spending(&self, current: i64) -> impl Iterator<Item = (i64, f64)> {
        self.spending.iter().map(move |(bits, sum)| {
            let age = current.cast_unsigned().wrapping_sub(*bits) & SERVICE_MASK;
            (current - age.cast_signed(), *sum)
        })
    }

    /// The whole demand, by the seconds that it is late.
    pub(crate) fn by_lag(&self) -> impl Iterator<Item = (i64, f64)> {
        let total = self.services.values().sum::<f64>() + self.rest_sum;
        let on_time = total - self.late.values().sum::<f64>();
        (self.late.iter())
            .map(|(steps, fraction)| (steps.cast_signed() * LAG_STEP_SECONDS, *fraction))
            .chain((on_time > 0.0).then_some((0, on_time)))
    }
}

/// One service's demand on this node.
#[derive(Debug)]
struct ServiceDemand {
    key: u64,
    /// The key of its budget and lag, unless it is on time.
    late_key: Option<u64>,
    fraction: f64,
}

impl ServiceDemand {
    fn rest_key(&self) -> u64 {
        (self.key & !SERVICE_MASK) | REST_SUM
    }
}

/// The demand on this node for all budgets.
#[derive(Debug, Default)]
pub struct NodeDemand {
    services: Vec<ServiceDemand>,
    /// The period, the key and the amount.
    spending: Vec<(i64, u64, f64)>,
}

impl NodeDemand {
    pub(crate) fn add(&mut self, budget: BudgetKey, service: u64, lag: i64, fraction: f64) {
        let steps = (lag / LAG_STEP_SECONDS).max(0).cast_unsigned();
        self.services.push(ServiceDemand {
            key: budget.0 | service_key(service),
            late_key: (steps > 0).then(|| (budget.0 ^ LATE_MARK) | steps.min(SERVICE_MASK)),
            fraction,
        });
    }

    pub(crate) fn add_spending(&mut self, budget: BudgetKey, period: i64, amount: f64) {
        let key = (budget.0 ^ SPENDING_MARK) | (period.cast_unsigned() & SERVICE_MASK);
        self.spending.push((period, key, amount));
    }

    /// Returns a report of at most `entries` entries. It omits the demand for a budget of which
    /// all services together use less than the fraction `negligible`.
    pub fn encode(self, entries: usize, negligible: f64) -> Vec<(u64, f64)> {
        let mut services = self.services;
        let mut budgets = largest_sums(&services, |service| Some(service.rest_key()), entries);
        budgets.retain(|_, sum| *sum >= negligible);
        services.retain(|service| budgets.contains_key(&service.rest_key()));

        // Late demand without its lag would be charged to the current second.
        let late = largest_sums(&services, |service| service.late_key, entries / 4);
        services.retain(|service| service.late_key.is_none_or(|key| late.contains_key(&key)));

        let free = entries - late.len();
        let named = (free - budgets.len().min(free / 2)).min(services.len());
        services.sort_by(|left, right| {
            right
                .fraction
                .total_cmp(&left.fraction)
                .then(left.key.cmp(&right.key))
        });
        let (named, others) = services.split_at(named);
        let rests = largest_sums(
            others,
            |service| Some(service.rest_key()),
            free - named.len(),
        );

        let named = named.iter().map(|service| (service.key, service.fraction));
        let spending = rank_spending(self.spending);
        let report = named.chain(rests).chain(late).chain(spending);
        report.take(entries).collect()
    }
}

/// Orders the periods so that any prefix has the latest ones of each budget, in proportion to its
/// highest spending. Quiet tenants therefore cannot displace the history of a flood.
fn rank_spending(mut spending: Vec<(i64, u64, f64)>) -> impl Iterator<Item = (u64, f64)> {
    let mut peaks = HashMap::<u64, f64>::new();
    let mut latest = i64::MIN;
    for (period, key, amount) in &spending {
        let peak = peaks.entry(key & !SERVICE_MASK).or_default();
        *peak = peak.max(*amount);
        latest = latest.max(*period);
    }

    let rank = |(period, key, _): &(i64, u64, f64)| {
        (latest - period + 1) as f64 / peaks[&(key & !SERVICE_MASK)]
    };
    spending.sort_by(|left, right| {
        rank(left)
            .total_cmp(&rank(right))
            .then(left.1.cmp(&right.1))
    });
    spending.into_iter().map(|(_, key, amount)| (key, amount))
}

/// Adds up the services that have the same key, and returns the `limit` largest sums.
fn largest_sums(
    services: &[ServiceDemand],
    key_of: impl Fn(&ServiceDemand) -> Option<u64>,
    limit: usize,
) -> HashMap<u64, f64> {
    let mut sums = HashMap::<u64, f64>::new();
    for service in services {
        if let Some(key) = key_of(service) {
            *sums.entry(key).or_default() += service.fraction;
        }
    }
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by(|left, right| right.1.total_cmp(&left.1).then(left.0.cmp(&right.0)));
    sums.into_iter().take(limit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_tenants_do_not_displace_the_spending_of_floods() {
        let budget = |tenant: usize| BudgetKey::new("a", &tenant.to_string());
        let mut demand = NodeDemand::default();
        for tenant in 0..52 {
            for period in 1000..1064 {
                demand.add_spending(budget(tenant), period, if tenant < 2 { 1.3 } else { 0.04 });
            }
        }

        let mut reports = PeerReports::decode(demand.encode(256, 0.01).into_iter());
        let periods = [0, 1, 2].map(|tenant| reports.take(budget(tenant)).spending(1063).count());
        assert_eq!(periods[..2], [64, 64]);
        assert!(periods[2] > 0, "{periods:?}");
    }

    #[test]
    fn full_report_never_shows_late_demand_as_on_time() {
        let budgets = [BudgetKey::new("a", "1"), BudgetKey::new("a", "2")];
        let mut demand = NodeDemand::default();
        for budget in budgets {
            for service in 10..110 {
                demand.add(budget, service, 0, 0.001);
                demand.add(budget, service + 100, 100 * service.cast_signed(), 0.5);
            }
        }
        let report = demand.encode(16, 0.01);
        assert!(report.len() <= 16, "{report:?}");

        let mut reports = PeerReports::decode(report.into_iter());
        for budget in budgets {
            let by_lag: HashMap<_, _> = reports.take(budget).by_lag().collect();
            assert!((by_lag[&0] - 0.1).abs() < 1e-9, "{by_lag:?}");
        }
    }
}
