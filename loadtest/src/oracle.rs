//! The oracle issues every item number and reports the outcome of each.
//!
//! An acknowledged number must arrive at every destination. A number whose response was lost may
//! arrive. A number that was never issued must not. An item that a destination permanently rejected
//! and never accepted is excused for that destination.
//!
//! Acknowledgements received during a simulated power cut are not binding, because a sync can
//! report success while power fails. See [`PowerState`].

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use crate::{
    ItemKind,
    bitmap::Bitmap,
    delivery::DeliveredItems,
    number::ItemNumber,
    power::{PowerPhase, PowerState},
    verdict::DeliveryVerdict,
};

/// Issues numbers and tracks acknowledgements and arrivals.
pub struct DeliveryOracle {
    run: u32,
    streams: RwLock<Vec<Arc<StreamLedger>>>,
    destinations: Vec<Mutex<UnknownItems>>,
    names: Vec<String>,
    power: Arc<PowerState>,
}

/// Items that arrived at a destination and belong to no stream.
#[derive(Clone, Copy, Debug, Default)]
struct UnknownItems {
    invented: [u64; 4],
    corrupted: [u64; 4],
    undecodable: u64,
}

/// One stream's account.
struct StreamLedger {
    signal: ItemKind,
    tenant: Option<String>,
    account: Mutex<StreamAccount>,
}

#[derive(Default)]
struct StreamAccount {
    issued: u64,
    acked: Bitmap,
    arrivals: Vec<StreamArrivals>,
}

/// The arrivals of one stream at one destination.
#[derive(Default)]
struct StreamArrivals {
    seen: Bitmap,
    excused: Bitmap,
    duplicates: u64,
    reordered: u64,
    misdelivered: u64,
    /// One more than the highest sequence seen.
    next: u64,
}

/// The outcomes of the items of one signal and tenant at one destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutcomeCounts {
    /// Numbers issued.
    pub issued: u64,
    /// Numbers acknowledged, which must arrive.
    pub acked: u64,
    /// Numbers that arrived, each counted once.
    pub delivered: u64,
    /// Acknowledged numbers that the destination rejected permanently.
    pub excused: u64,
    /// Acknowledged numbers that did not arrive.
    pub missing: u64,
    /// Repeated arrivals of a number.
    pub duplicates: u64,
    /// First arrivals that came after a later number of their stream.
    pub reordered: u64,
    /// Arrivals under the wrong tenant.
    pub misdelivered: u64,
    /// Arrivals whose contents differ from what was sent.
    pub corrupted: u64,
    /// Arrivals of items that were never sent.
    pub invented: u64,
}

impl DeliveryOracle {
    /// Creates an oracle for `destinations`. `run` must not be 0.
    pub fn new(run: u32, destinations: &[&str]) -> Arc<Self> {
        Arc::new(Self {
            run: run.max(1),
            streams: RwLock::default(),
            destinations: destinations.iter().map(|_| Mutex::default()).collect(),
            names: destinations.iter().map(ToString::to_string).collect(),
            power: Arc::default(),
        })
    }

    /// Returns the simulated power state, which decides whether acknowledgements are binding.
    pub fn power(&self) -> &PowerState {
        &self.power
    }

    /// Opens a stream of numbers for one worker that sends as `tenant`.
    pub fn open_stream(
        self: &Arc<Self>,
        signal: impl Into<ItemKind>,
        tenant: Option<&str>,
    ) -> NumberStream {
        let arrivals = self
            .names
            .iter()
            .map(|_| StreamArrivals::default())
            .collect();
        let ledger = Arc::new(StreamLedger {
            signal: signal.into(),
            tenant: tenant.map(Into::into),
            account: Mutex::new(StreamAccount {
                arrivals,
                ..StreamAccount::default()
            }),
        });
        let mut streams = self.streams.write();
        streams.push(Arc::clone(&ledger));
        NumberStream {
            run: self.run,
            index: (streams.len() - 1) as u32,
            ledger,
            power: Arc::clone(&self.power),
        }
    }

    /// Returns the handle through which the backend of destination `name` reports arrivals.
    pub fn destination(self: &Arc<Self>, name: &str) -> Option<DestinationHandle> {
        let index = self.names.iter().position(|known| known == name)?;
        Some(DestinationHandle {
            oracle: Arc::clone(self),
            index,
            check_tenant: true,
        })
    }

    /// Returns the number of acknowledged items that have not yet reached destination `name`.
    pub fn outstanding(&self, name: &str) -> u64 {
        let Some(index) = self.names.iter().position(|known| known == name) else {
            return 0;
        };
        self.streams()
            .iter()
            .map(|stream| stream.count_outcomes(index).missing)
            .sum()
    }

    /// Returns the verdict for each destination.
    pub fn verdicts(&self) -> Vec<DeliveryVerdict> {
        (0..self.names.len())
            .map(|index| self.verdict(index))
            .collect()
    }

    fn verdict(&self, index: usize) -> DeliveryVerdict {
        let mut verdict = DeliveryVerdict::new(&self.names[index]);
        for stream in self.streams() {
            verdict.add(
                stream.signal,
                stream.tenant.as_deref(),
                &stream.count_outcomes(index),
            );
        }
        let strays = *self.destinations[index].lock();
        verdict.undecodable = strays.undecodable;
        for signal in ItemKind::ALL {
            let invented = strays.invented[signal as usize];
            let corrupted = strays.corrupted[signal as usize];
            if invented + corrupted > 0 {
                verdict.add(
                    signal,
                    None,
                    &OutcomeCounts {
                        invented,
                        corrupted,
                        ..OutcomeCounts::default()
                    },
                );
            }
        }
        verdict
    }

    fn streams(&self) -> Vec<Arc<StreamLedger>> {
        self.streams.read().clone()
    }
}

impl StreamLedger {
    fn count_outcomes(&self, destination: usize) -> OutcomeCounts {
        let account = self.account.lock();
        let arrivals = &account.arrivals[destination];
        let unseen = account.acked.missing_from(&[&arrivals.seen]);
        let missing = account
            .acked
            .missing_from(&[&arrivals.seen, &arrivals.excused]);
        OutcomeCounts {
            issued: account.issued,
            acked: account.acked.len(),
            delivered: arrivals.seen.len(),
            excused: unseen - missing,
            missing,
            duplicates: arrivals.duplicates,
            reordered: arrivals.reordered,
            misdelivered: arrivals.misdelivered,
            corrupted: 0,
            invented: 0,
        }
    }
}

/// The sending side of a stream of numbered items.
#[derive(Clone)]
pub struct NumberStream {
    run: u32,
    index: u32,
    ledger: Arc<StreamLedger>,
    power: Arc<PowerState>,
}

impl NumberStream {
    /// The stream's index in the run.
    pub fn index(&self) -> u32 {
        self.index
    }

    /// Issues the next `count` numbers and returns the first.
    pub fn claim(&self, count: u64) -> ItemNumber {
        let mut account = self.ledger.account.lock();
        let sequence = account.issued;
        account.issued += count;
        ItemNumber {
            run: self.run,
            stream: self.index,
            sequence,
        }
    }

    /// Returns the send time of a request, to be passed to [`NumberStream::acknowledged`].
    pub fn sending(&self) -> PowerPhase {
        self.power.now()
    }

    /// Records that `count` numbers starting at `first`, sent at `sent`, were acknowledged.
    pub fn acknowledged(&self, sent: PowerPhase, first: ItemNumber, count: u64) {
        if self.power.is_binding(sent, count) {
            self.ledger
                .account
                .lock()
                .acked
                .insert(first.sequence, count);
        }
    }
}

/// The handle through which a destination's backend reports what it received.
#[derive(Clone)]
pub struct DestinationHandle {
    oracle: Arc<DeliveryOracle>,
    index: usize,
    check_tenant: bool,
}

impl DestinationHandle {
    /// Disables the tenant check, for a backend that does not receive the tenant.
    pub fn without_tenants(self) -> Self {
        Self {
            check_tenant: false,
            ..self
        }
    }

    /// Records that the backend accepted these items for `tenant`.
    pub fn accept(
        &self,
        signal: impl Into<ItemKind>,
        tenant: Option<&str>,
        delivery: &DeliveredItems,
    ) {
        self.record(signal.into(), delivery, |ledger, arrivals, first, count| {
            let fresh = arrivals.seen.insert(first, count);
            arrivals.duplicates += count - fresh;
            if first < arrivals.next {
                arrivals.reordered += fresh;
            }
            arrivals.next = arrivals.next.max(first + count);
            if self.check_tenant && ledger.tenant.as_deref() != tenant {
                arrivals.misdelivered += count;
            }
        });
    }

    /// Records that the backend rejected these items permanently.
    pub fn refuse(&self, signal: impl Into<ItemKind>, delivery: &DeliveredItems) {
        self.record(signal.into(), delivery, |_, arrivals, first, count| {
            arrivals.excused.insert(first, count);
        });
    }

    /// Records a request that could not be decoded.
    pub fn undecodable(&self) {
        self.oracle.destinations[self.index].lock().undecodable += 1;
    }

    fn record(
        &self,
        signal: ItemKind,
        delivery: &DeliveredItems,
        enter: impl Fn(&StreamLedger, &mut StreamArrivals, u64, u64),
    ) {
        let mut invented = delivery.strangers;
        for run in &delivery.runs {
            let ledger = {
                let streams = self.oracle.streams.read();
                streams.get(run.first.stream as usize).cloned()
            };
            let ours = run.first.run == self.oracle.run;
            let Some(ledger) = ledger.filter(|ledger| ours && ledger.signal == signal) else {
                invented += run.count;
                continue;
            };
            let mut account = ledger.account.lock();
            let first = run.first.sequence;
            let known = account.issued.saturating_sub(first).min(run.count);
            invented += run.count - known;
            enter(&ledger, &mut account.arrivals[self.index], first, known);
        }
        if invented + delivery.corrupted > 0 {
            let mut strays = self.oracle.destinations[self.index].lock();
            strays.invented[signal as usize] += invented;
            strays.corrupted[signal as usize] += delivery.corrupted;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Signal, delivery::SequenceRun};

    fn build_delivery(runs: &[(ItemNumber, u64)]) -> DeliveredItems {
        let runs: Vec<SequenceRun> = runs
            .iter()
            .map(|(first, count)| SequenceRun {
                first: *first,
                count: *count,
            })
            .collect();
        let items = runs.iter().map(|run| run.count).sum();
        DeliveredItems {
            runs,
            items,
            ..DeliveredItems::default()
        }
    }

    /// One stream of 100 numbers, of which the first 80 are acknowledged.
    fn build_fixture() -> (Arc<DeliveryOracle>, ItemNumber, DestinationHandle) {
        let oracle = DeliveryOracle::new(5, &["a", "b"]);
        let stream = oracle.open_stream(Signal::Logs, Some("red"));
        let first = stream.claim(100);
        stream.acknowledged(stream.sending(), first, 80);
        let destination = oracle.destination("a").unwrap();
        (oracle, first, destination)
    }

    fn total(oracle: &DeliveryOracle) -> OutcomeCounts {
        oracle.verdicts()[0].total()
    }

    #[test]
    fn each_outcome_is_counted_separately() {
        let at = |first: ItemNumber, sequence| ItemNumber { sequence, ..first };
        let base = OutcomeCounts {
            issued: 100,
            acked: 80,
            ..OutcomeCounts::default()
        };
        type Act = fn(&DestinationHandle, ItemNumber, &dyn Fn(ItemNumber, u64) -> ItemNumber);

        let cases: [(&str, Act, OutcomeCounts); 9] = [
            (
                "nothing",
                |_, _, _| {},
                OutcomeCounts {
                    missing: 80,
                    ..base
                },
            ),
            (
                "all",
                |to, first, _| {
                    to.accept(Signal::Logs, Some("red"), &build_delivery(&[(first, 80)]))
                },
                OutcomeCounts {
                    delivered: 80,
                    ..base
                },
            ),
            (
                "unacknowledged too",
                |to, first, _| {
                    to.accept(Signal::Logs, Some("red"), &build_delivery(&[(first, 100)]))
                },
                OutcomeCounts {
                    delivered: 100,
                    ..base
                },
            ),
            (
                "ten of them twice",
                |to, first, _| {
                    let all = build_delivery(&[(first, 80), (first, 10)]);
                    to.accept(Signal::Logs, Some("red"), &all);
                },
                OutcomeCounts {
                    delivered: 80,
                    duplicates: 10,
                    ..base
                },
            ),
            (
                "halves swapped",
                |to, first, at| {
                    let all = build_delivery(&[(at(first, 40), 40), (first, 40)]);
                    to.accept(Signal::Logs, Some("red"), &all);
                },
                OutcomeCounts {
                    delivered: 80,
                    reordered: 40,
                    ..base
                },
            ),
            (
                "beyond what was issued",
                |to, first, at| {
                    let all = build_delivery(&[(first, 80), (at(first, 90), 30)]);
                    to.accept(Signal::Logs, Some("red"), &all);
                },
                OutcomeCounts {
                    delivered: 90,
                    invented: 20,
                    ..base
                },
            ),
            (
                "as another signal and in another run",
                |to, first, _| {
                    to.accept(Signal::Logs, Some("red"), &build_delivery(&[(first, 80)]));
                    to.accept(Signal::Traces, Some("red"), &build_delivery(&[(first, 3)]));
                    let other = ItemNumber { run: 6, ..first };
                    to.accept(Signal::Logs, Some("red"), &build_delivery(&[(other, 4)]));
                },
                OutcomeCounts {
                    delivered: 80,
                    invented: 7,
                    ..base
                },
            ),
            (
                "under another tenant",
                |to, first, _| {
                    to.accept(Signal::Logs, Some("blue"), &build_delivery(&[(first, 80)]))
                },
                OutcomeCounts {
                    delivered: 80,
                    misdelivered: 80,
                    ..base
                },
            ),
            (
                "in part refused by the backend, and some of that accepted later",
                |to, first, at| {
                    to.refuse(Signal::Logs, &build_delivery(&[(first, 30)]));
                    let rest = build_delivery(&[(at(first, 10), 60)]);
                    to.accept(Signal::Logs, Some("red"), &rest);
                },
                OutcomeCounts {
                    delivered: 60,
                    excused: 10,
                    missing: 10,
                    ..base
                },
            ),
        ];

        for (name, act, expected) in cases {
            let (oracle, first, destination) = build_fixture();
            act(&destination, first, &at);
            assert_eq!(total(&oracle), expected, "{name}");
            assert_eq!(oracle.outstanding("a"), expected.missing, "{name}");
            assert_eq!(oracle.outstanding("b"), 80, "{name}");
        }
    }

    #[test]
    fn corruption_is_counted_per_destination() {
        let (oracle, _, destination) = build_fixture();
        let damaged = DeliveredItems {
            items: 3,
            corrupted: 2,
            strangers: 1,
            ..DeliveredItems::default()
        };
        destination.accept(Signal::Metrics, None, &damaged);
        destination.undecodable();
        let verdicts = oracle.verdicts();
        let total = verdicts[0].total();
        assert_eq!(
            (total.corrupted, total.invented, verdicts[0].undecodable),
            (2, 1, 1)
        );
        assert!(!verdicts[0].clean());
        assert_eq!(verdicts[1].total().corrupted, 0);
    }
}
