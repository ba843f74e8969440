//! Compares what the backend stored with what the clients sent. It knows no component.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// An item as the backend stored it.
#[derive(Clone)]
pub(super) struct Arrival {
    pub(super) item: String,
    pub(super) marks: String,
    /// Set if this is a sample of a counter that counts the item, instead of the item itself.
    pub(super) sample: Option<CounterSample>,
}

#[derive(Clone)]
pub(super) struct CounterSample {
    /// Distinguishes counters that a query would add, such as those of two nodes.
    pub(super) counter: String,
    pub(super) time: i64,
    /// NaN in a staleness marker.
    pub(super) total: f64,
}

#[derive(Debug, PartialEq)]
enum Fault {
    WrongProcessors {
        expected: String,
        found: String,
    },
    Lost,
    CountedTwice,
    /// The tenant never sent the item.
    Unknown,
}

pub(super) struct Violation {
    tenant: String,
    item: String,
    fault: Fault,
}

impl Violation {
    /// Only a loss can end with a later arrival.
    pub(super) fn is_loss(&self) -> bool {
        self.fault == Fault::Lost
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (item, tenant, fault) = (&self.item, &self.tenant, &self.fault);
        write!(formatter, "item {item} of tenant {tenant:?}: {fault:?}")
    }
}

#[derive(Default)]
struct AcceptedItem {
    marks: String,
    may_repeat: bool,
}

/// The acknowledged items, by tenant and name.
#[derive(Default)]
pub(super) struct Oracle(BTreeMap<(String, String), AcceptedItem>);

impl Oracle {
    /// Records an item with the marks of the running configuration. A refused attempt can have been
    /// stored in part, so a retried item may repeat.
    pub(super) fn accept(&mut self, tenant: &str, item: String, marks: String, is_retry: bool) {
        let accepted = self.0.entry((tenant.to_owned(), item)).or_default();
        accepted.marks = marks;
        accepted.may_repeat |= is_retry;
    }

    /// Allows duplicates of the items that have been accepted so far.
    pub(super) fn record_crash(&mut self) {
        for accepted in self.0.values_mut() {
            accepted.may_repeat = true;
        }
    }

    pub(super) fn check(&self, arrivals: &[(String, Arrival)]) -> Vec<Violation> {
        let mut stored: BTreeMap<_, Vec<_>> =
            self.0.keys().map(|key| (key.clone(), Vec::new())).collect();
        for (tenant, arrival) in arrivals {
            let key = (tenant.clone(), arrival.item.clone());
            stored.entry(key).or_default().push(arrival);
        }

        let mut violations = Vec::new();
        for (key, arrivals) in stored {
            let faults = match self.0.get(&key) {
                Some(accepted) => accepted.faults(&arrivals),
                None => vec![Fault::Unknown],
            };
            violations.extend(faults.into_iter().map(|fault| Violation {
                tenant: key.0.clone(),
                item: key.1.clone(),
                fault,
            }));
        }
        violations
    }
}

impl AcceptedItem {
    fn faults(&self, arrivals: &[&Arrival]) -> Vec<Fault> {
        let marks: BTreeSet<&String> = arrivals.iter().map(|arrival| &arrival.marks).collect();
        let wrong = marks.into_iter().filter(|found| **found != self.marks);
        let mut faults: Vec<Fault> = wrong
            .map(|found| Fault::WrongProcessors {
                expected: self.marks.clone(),
                found: found.clone(),
            })
            .collect();

        let count = count(arrivals);
        if count < 1.0 {
            faults.push(Fault::Lost);
        } else if count > 1.0 && !self.may_repeat {
            faults.push(Fault::CountedTwice);
        }
        faults
    }
}

/// The number of copies of an item, plus the increase of its counters. A decrease is a reset.
fn count(arrivals: &[&Arrival]) -> f64 {
    let mut samples: Vec<_> = arrivals
        .iter()
        .filter_map(|each| each.sample.as_ref())
        .collect();
    let mut count = (arrivals.len() - samples.len()) as f64;
    samples.retain(|sample| !sample.total.is_nan());
    samples.sort_by_key(|sample| sample.time);

    let mut totals = BTreeMap::new();
    for sample in samples {
        let previous = totals.insert(&sample.counter, sample.total);
        count += sample.total
            - previous
                .filter(|total| *total <= sample.total)
                .unwrap_or(0.0);
    }
    count
}

#[test]
fn oracle_reports_skipped_processors_losses_and_duplicates() {
    let copy = |tenant: &str, marks: &str| {
        let arrival = Arrival {
            item: "1".to_owned(),
            marks: marks.to_owned(),
            sample: None,
        };
        (tenant.to_owned(), arrival)
    };
    let good = || copy("red", "in.a0");
    let sample = |counter: &str, time, total| {
        let (tenant, mut arrival) = good();
        arrival.sample = Some(CounterSample {
            counter: counter.to_owned(),
            time,
            total,
        });
        (tenant, arrival)
    };
    let faults = |oracle: &Oracle, arrivals: &[(String, Arrival)]| -> Vec<Fault> {
        let violations = oracle.check(arrivals).into_iter();
        violations.map(|violation| violation.fault).collect()
    };
    let mut oracle = Oracle::default();
    oracle.accept("red", "1".to_owned(), "in.a0".to_owned(), false);

    assert_eq!(faults(&oracle, &[good()]), []);
    let repeated_total = [
        sample("x", 2, 1.0),
        sample("x", 1, 0.0),
        sample("x", 3, 1.0),
    ];
    assert_eq!(faults(&oracle, &repeated_total), []);
    for twice in [
        vec![good(), good()],
        vec![sample("x", 1, 2.0)],
        vec![sample("x", 1, 1.0), sample("y", 2, 1.0)],
        vec![
            sample("x", 1, 1.0),
            sample("x", 2, 0.0),
            sample("x", 3, 1.0),
        ],
    ] {
        assert_eq!(faults(&oracle, &twice), [Fault::CountedTwice]);
    }

    // A crash excuses nothing but duplicates.
    oracle.record_crash();
    assert_eq!(faults(&oracle, &[good(), good()]), []);
    let skipped = Fault::WrongProcessors {
        expected: "in.a0".to_owned(),
        found: "in".to_owned(),
    };
    assert_eq!(faults(&oracle, &[good(), copy("red", "in")]), [skipped]);
    assert_eq!(faults(&oracle, &[]), [Fault::Lost]);
    assert_eq!(faults(&oracle, &[sample("x", 1, 0.0)]), [Fault::Lost]);
    assert_eq!(
        faults(&oracle, &[copy("blue", "in.a0")]),
        [Fault::Unknown, Fault::Lost]
    );
}
