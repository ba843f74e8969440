//! The delivery totals of each destination.

use maud::{Markup, html};

use crate::{DisplayState, PageContext, frame::name, units};

/// The totals for one destination and signal: accepted = delivered + queued + dropped +
/// dead-lettered.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct DestinationAccount {
    /// The component ID, followed by `#endpoint` if it has several endpoints.
    pub destination: String,
    /// `logs`, `metrics`, `profiles` or `traces`.
    pub signal: String,
    /// Items accepted for the destination.
    pub accepted: u64,
    /// Items delivered.
    pub delivered: u64,
    /// Items queued in the WAL.
    pub queued: u64,
    /// Items dropped, by reason.
    pub dropped: Vec<(String, u64)>,
    /// Items permanently rejected, by reason.
    pub dead_lettered: Vec<(String, u64)>,
}

/// Width of the stacked bar.
const WIDTH: f64 = 200.0;

/// Minimum width of a non-zero segment, so that it stays visible.
const WIDTH_MIN: f64 = 2.0;

impl DestinationAccount {
    /// Returns the number of dropped items.
    pub fn lost(&self) -> u64 {
        sum_items(&self.dropped)
    }

    /// Returns the number of items that were ever dead-lettered.
    pub fn refused(&self) -> u64 {
        sum_items(&self.dead_lettered)
    }

    /// Whether the outcomes add up to the accepted items.
    pub(crate) fn balances(&self) -> bool {
        self.accepted == self.delivered + self.queued + self.lost() + self.refused()
    }

    /// Renders the totals as a stacked bar.
    fn bar(&self) -> Markup {
        let parts = [
            ("delivered", self.delivered),
            ("queued", self.queued),
            ("refused", self.refused()),
            ("lost", self.lost()),
        ];
        let all = self.accepted.max(1) as f64;
        let mut widths = parts.map(|(name, items)| match items {
            0 => (name, 0.0),
            _ => (name, (items as f64 / all * WIDTH).max(WIDTH_MIN)),
        });

        let over = widths.iter().map(|(_, width)| width).sum::<f64>() - WIDTH;
        let largest = widths
            .iter_mut()
            .max_by(|one, other| one.1.total_cmp(&other.1));
        if let Some((_, width)) = largest.filter(|_| over > 0.0) {
            *width -= over;
        }

        let mut left = 0.0;
        html! {
            svg.bar viewBox={ "0 0 " (WIDTH) " 8" } preserveAspectRatio="none" aria-hidden="true" {
                @for (name, width) in widths {
                    @if width > 0.0 {
                        rect.(name) x=(crate::chart::tenths(left)) width=(crate::chart::tenths(width)) height="8" {}
                    }
                    @let () = left += width;
                }
            }
        }
    }
}

fn sum_items(items: &[(String, u64)]) -> u64 {
    items.iter().map(|(_, items)| items).sum()
}

/// Renders the totals of all destinations.
pub(crate) fn table(frame: &PageContext, accounts: &[DestinationAccount]) -> Markup {
    html! {
        div.scroll {
            table.accounts.cards {
                thead {
                    tr {
                        th { "Destination" }
                        th { "Signal" }
                        th.number { "Accepted" }
                        th.number { "= delivered" }
                        th.number { "+ queued" }
                        th.number { "+ dead-lettered" }
                        th.number { "+ dropped" }
                        th { span.hidden { "Balance" } }
                    }
                }
                tbody {
                    @for account in accounts { (render_row(frame, account)) }
                }
            }
        }
    }
}

fn render_row(frame: &PageContext, account: &DestinationAccount) -> Markup {
    let id = account.destination.split('#').next().unwrap_or_default();
    let number = |label: &str, items: u64, class: &str| {
        html! { td.number.(class).zero[items == 0] data-label=(label) title=(units::whole(items)) { (units::short(items as f64)) } }
    };
    let reasons = |label: &str, class: &str, items: &[(String, u64)]| {
        let named = items
            .iter()
            .map(|(reason, items)| format!("{reason}: {}", units::whole(*items)));
        let all = sum_items(items);
        let named = named.collect::<Vec<_>>().join("\n");
        html! { td.number.(class).zero[all == 0] data-label=(label) title=(named) { (units::short(all as f64)) } }
    };
    html! {
        tr {
            td { a.id href=(frame.component(id)) { (name(&account.destination)) } (account.bar()) }
            td { (account.signal) }
            (number("Accepted", account.accepted, ""))
            (number("Delivered", account.delivered, ""))
            (number("Queued", account.queued, "queued"))
            (reasons("Dead-lettered", "refused", &account.dead_lettered))
            (reasons("Dropped", "lost", &account.dropped))
            td {
                // No green mark: the totals also add up while a destination is down.
                @if account.balances() { "balanced" }
                @else { (DisplayState::Unknown.mark()) " in flight" }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_balance_only_if_they_add_up() {
        let mut account = DestinationAccount {
            accepted: 100,
            delivered: 90,
            queued: 4,
            dropped: vec![("queue_full".into(), 1), ("too_old".into(), 2)],
            dead_lettered: vec![("invalid".into(), 3)],
            ..DestinationAccount::default()
        };
        assert!(account.balances());
        account.queued = 5;
        assert!(!account.balances());
    }

    #[test]
    fn small_losses_stay_visible() {
        let account = DestinationAccount {
            accepted: 1_000_000,
            delivered: 999_999,
            dropped: vec![("queue_full".into(), 1)],
            ..DestinationAccount::default()
        };
        let bar = account.bar().into_string();
        assert!(bar.contains(r#"class="lost" x="198" width="2""#), "{bar}");
    }
}
