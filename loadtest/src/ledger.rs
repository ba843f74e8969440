//! Reads the gateway's item counters from its metrics page and checks that they balance: for each
//! destination, signal and tenant, accepted = delivered + queued + dropped.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{Error, fetch};

/// The counter of items by component, signal, tenant, outcome and reason.
const ITEMS: &str = "corten_ledger_items_total";

/// The gauge of items queued for a destination.
const QUEUED: &str = "corten_queue_items";

/// The labels that identify an account.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccountKey {
    /// The component.
    pub component: String,
    /// The signal.
    pub signal: String,
    /// The tenant; empty for none.
    pub tenant: String,
}

/// The item counts of one component, signal and tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LedgerAccount {
    /// Items accepted.
    pub accepted: u64,
    /// Items refused, which the client still holds.
    pub refused: u64,
    /// Items delivered.
    pub delivered: u64,
    /// Items dropped, by reason.
    pub dropped: BTreeMap<String, u64>,
    /// Items still queued.
    pub queued: u64,
}

/// A snapshot of all accounts of a gateway.
#[derive(Clone, Debug, Default)]
pub struct LedgerSnapshot {
    accounts: BTreeMap<AccountKey, LedgerAccount>,
    /// The components that have a queue or have delivered items.
    destinations: BTreeSet<String>,
}

impl LedgerAccount {
    /// Returns whether every accepted item is delivered, queued or dropped.
    pub fn balances(&self) -> bool {
        self.accepted == self.delivered + self.queued + self.dropped()
    }

    /// Returns the number of items dropped for any reason.
    pub fn dropped(&self) -> u64 {
        self.dropped.values().sum()
    }

    fn add(&mut self, other: &Self) {
        self.accepted += other.accepted;
        self.refused += other.refused;
        self.delivered += other.delivered;
        self.queued += other.queued;
        for (reason, items) in &other.dropped {
            *self.dropped.entry(reason.clone()).or_default() += items;
        }
    }
}

impl LedgerSnapshot {
    /// Reads the metrics page of the gateway whose admin listener is at `address`.
    pub async fn read(address: &str) -> Result<Self, Error> {
        let (status, text) = fetch::get(address, "/metrics").await?;
        if status != 200 {
            return Err(Error::new(format!(
                "http://{address}/metrics returned {status}"
            )));
        }
        Self::parse(&text)
    }

    /// Reads and sums the ledgers of all nodes of a cluster.
    pub async fn read_all(addresses: impl IntoIterator<Item = String>) -> Result<Self, Error> {
        let mut all = Self::default();
        for address in addresses {
            all.add(&Self::read(&address).await?);
        }
        Ok(all)
    }

    /// Adds the ledger of another node.
    pub(crate) fn add(&mut self, other: &Self) {
        self.destinations.extend(other.destinations.iter().cloned());
        for (key, account) in &other.accounts {
            self.accounts.entry(key.clone()).or_default().add(account);
        }
    }

    /// Parses a metrics page in Prometheus or OpenMetrics text format.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut ledger = Self::default();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let name = line.split(['{', ' ']).next().unwrap_or_default();
            if name != ITEMS && name != QUEUED {
                continue;
            }

            let broken = || Error::new(format!("cannot read the metric {line:?}"));
            let (labels, value) = parse_sample(&line[name.len()..]).ok_or_else(broken)?;
            let label = |name: &str| labels.get(name).cloned().unwrap_or_default();
            let key = AccountKey {
                component: label("component"),
                signal: label("signal"),
                tenant: label("tenant"),
            };
            let outcome = label("outcome");

            if name == QUEUED || outcome == "delivered" {
                ledger.destinations.insert(key.component.clone());
            }
            let account = ledger.accounts.entry(key).or_default();
            match (name, outcome.as_str()) {
                (QUEUED, _) => account.queued += value,
                (_, "accepted") => account.accepted += value,
                (_, "refused") => account.refused += value,
                (_, "delivered" | "aggregated") => account.delivered += value,
                // A deduplicated retry was counted when it was first accepted.
                (_, "repeated") => {}
                // Dead letters did not reach the destination, so they count as dropped.
                (_, "dropped" | "dead_lettered") => {
                    *account.dropped.entry(label("reason")).or_default() += value
                }
                _ => return Err(broken()),
            }
        }
        Ok(ledger)
    }

    /// Sums the accounts of a component over all signals and tenants.
    pub fn of_component(&self, component: &str) -> LedgerAccount {
        self.sum(|key| key.component == component)
    }

    /// Sums the accounts of a component and signal over all tenants.
    pub fn of_signal(&self, component: &str, signal: &str) -> LedgerAccount {
        self.sum(|key| key.component == component && key.signal == signal)
    }

    /// The destinations' accounts that do not balance.
    pub fn imbalances(&self) -> Vec<LedgerImbalance> {
        self.accounts
            .iter()
            .filter(|(key, account)| {
                self.destinations.contains(&key.component) && !account.balances()
            })
            .map(|(key, account)| LedgerImbalance {
                key: key.clone(),
                account: account.clone(),
            })
            .collect()
    }

    fn sum(&self, wanted: impl Fn(&AccountKey) -> bool) -> LedgerAccount {
        let mut sum = LedgerAccount::default();
        for (key, account) in &self.accounts {
            if wanted(key) {
                sum.add(account);
            }
        }
        sum
    }
}

/// An account that does not balance.
#[derive(Clone, Debug)]
pub struct LedgerImbalance {
    /// The labels of the account.
    pub key: AccountKey,
    /// The counts.
    pub account: LedgerAccount,
}

impl fmt::Display for LedgerImbalance {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let account = &self.account;
        write!(
            out,
            "{} {} tenant {:?}: accepted {} is not delivered {} + queued {} + dropped {}",
            key.component,
            key.signal,
            key.tenant,
            account.accepted,
            account.delivered,
            account.queued,
            account.dropped()
        )
    }
}

/// Parses the labels and value that follow a sample's name.
fn parse_sample(text: &str) -> Option<(BTreeMap<String, String>, u64)> {
    let mut labels = BTreeMap::new();
    let mut rest = text;
    if let Some(mut inner) = rest.strip_prefix('{') {
        loop {
            inner = inner.trim_start_matches([',', ' ']);
            if let Some(behind) = inner.strip_prefix('}') {
                rest = behind;
                break;
            }
            let (name, value) = inner.split_once("=\"")?;
            let (value, behind) = parse_quoted(value)?;
            labels.insert(name.into(), value);
            inner = behind;
        }
    }
    let value: f64 = rest.split_ascii_whitespace().next()?.parse().ok()?;
    (value >= 0.0 && value.fract() == 0.0).then_some((labels, value as u64))
}

/// Parses a label value up to its closing quote, and returns it with the remaining text.
fn parse_quoted(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return Some((value, &text[at + 1..])),
            '\\' => match characters.next()?.1 {
                'n' => value.push('\n'),
                other => value.push(other),
            },
            other => value.push(other),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = r#"# TYPE corten_ledger_items counter
corten_ledger_items_total{component="otelcol.receiver.otlp.in",signal="logs",tenant="a",outcome="accepted",reason=""} 30
corten_ledger_items_total{component="otelcol.exporter.otlp.x",signal="logs",tenant="a",outcome="accepted",reason=""} 30
corten_ledger_items_total{component="otelcol.exporter.otlp.x",signal="logs",tenant="a",outcome="delivered",reason=""} 20
corten_ledger_items_total{component="otelcol.exporter.otlp.x",signal="logs",tenant="a",outcome="dropped",reason="http 400"} 3
corten_ledger_items_total{component="otelcol.exporter.otlp.x",signal="logs",tenant="a",outcome="refused",reason="queue full"} 9
corten_queue_items{component="otelcol.exporter.otlp.x",signal="logs",tenant="a"} 7
corten_queue_items{component="otelcol.exporter.otlp.x",signal="logs",tenant="odd \"name\"\n{}"} 0 1700000000000
corten_queue_items_other{component="?"} nonsense
# EOF
"#;

    #[test]
    fn a_balanced_page_balances() {
        let ledger = LedgerSnapshot::parse(PAGE).unwrap();
        let destinations = ["otelcol.exporter.otlp.x".to_owned()];
        assert_eq!(ledger.destinations, destinations.into());
        assert!(ledger.imbalances().is_empty());
        let account = ledger.of_signal("otelcol.exporter.otlp.x", "logs");
        assert_eq!(
            (account.accepted, account.delivered, account.queued),
            (30, 20, 7)
        );
        assert_eq!((account.refused, account.dropped()), (9, 3));
        assert!(
            ledger
                .accounts
                .keys()
                .any(|key| key.tenant == "odd \"name\"\n{}")
        );
    }

    #[test]
    fn missing_item_is_an_imbalance() {
        let page = PAGE.replace(
            "\"delivered\",reason=\"\"} 20",
            "\"delivered\",reason=\"\"} 19",
        );
        let imbalances = LedgerSnapshot::parse(&page).unwrap().imbalances();
        assert_eq!(imbalances.len(), 1);
        let text = imbalances[0].to_string();
        assert!(
            text.contains("accepted 30 is not delivered 19 + queued 7 + dropped 3"),
            "{text}"
        );
    }

    #[test]
    fn malformed_page_is_an_error() {
        for line in [
            "corten_queue_items{component=\"x\"} -1",
            "corten_queue_items{component=\"x} 1",
            "corten_queue_items{component=\"x\"} 1.5",
            "corten_ledger_items_total{component=\"x\",outcome=\"eaten\"} 1",
        ] {
            assert!(LedgerSnapshot::parse(line).is_err(), "{line}");
        }
    }
}
