//! All queries that were read, indexed by the metrics that they name.

use std::collections::{BTreeSet, HashMap, HashSet};

use crate::{
    MetricNameIndex, Query, ValueSet,
    series_use::{Reduction, SeriesUse},
};

/// The positions of a query, and of one of its uses.
type UsePosition = (usize, usize);

/// The queries of rule files, dashboards and query logs.
#[derive(Debug, Default)]
pub struct QuerySet {
    queries: Vec<Query>,
    by_name: MetricNameIndex<UsePosition>,
    /// The uses that list label values of all metrics, by the labels that they name. Many dashboards
    /// have the same ones, and a rule affects all of a group or none.
    label_listings: HashMap<BTreeSet<String>, Vec<UsePosition>>,
    /// The queries that were read, with those that a log repeats.
    pub(crate) occurrences: usize,
    pub(crate) logged: HashSet<String>,
    /// The metrics that recording rules produce.
    pub(crate) recorded: HashSet<String>,
    /// The ID and the origin of each reference to a library panel.
    pub(crate) used_panels: Vec<(String, String)>,
    pub(crate) defined_panels: HashSet<String>,
    /// A message for each part of a file that was skipped.
    pub(crate) unread: Vec<String>,
    pub(crate) limit: Option<usize>,
}

impl QuerySet {
    /// A set that refuses the files that would give it more than `limit` queries.
    pub fn with_limit(limit: usize) -> Self {
        Self {
            limit: Some(limit),
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, mut query: Query) {
        // The origin appears in comments and on terminals.
        query.origin = query.origin.replace(char::is_control, " ");
        for (index, used) in query.uses.iter().enumerate() {
            let position = (self.queries.len(), index);
            if matches!(used.reduction, Reduction::LabelValues) && used.selector.selects_all() {
                let group = self.label_listings.entry(used.named_labels.clone());
                group.or_default().push(position);
            } else {
                self.by_name.insert(&used.selector.names, position);
            }
        }
        self.queries.push(query);
    }

    /// The queries, in the order in which they were read.
    pub fn queries(&self) -> &[Query] {
        &self.queries
    }

    /// A message for each query that needs more than it seems to, and for each that is missing.
    pub fn doubts(&self) -> Vec<String> {
        let queries = self.queries.iter().filter_map(|query| {
            let reason = match (&query.parse_error, query.may_read_any_metric()) {
                (Some(error), true) => {
                    format!(
                        "cannot be parsed ({error}), and may read any metric, so all are needed"
                    )
                }
                (Some(error), false) => {
                    format!(
                        "cannot be parsed ({error}), so every metric that it may name is needed"
                    )
                }
                (None, true) => "may read a metric of any name, so none can be dropped".to_owned(),
                (None, false) => return None,
            };
            Some(format!(
                "{}: the query {reason}: {}",
                query.origin,
                query.summary()
            ))
        });
        let panels = (self.used_panels.iter())
            .filter(|(uid, _)| !self.defined_panels.contains(uid))
            .map(|(_, origin)| {
                format!("{origin}: its queries are unknown; export the panel and add its file")
            });
        queries.chain(panels).chain(self.unread.clone()).collect()
    }

    /// The uses that may select a metric with one of `names`, in order. Of equal label listings, it
    /// returns only the first, unless `needs_repeats` holds for that one.
    pub(crate) fn uses_of(
        &self,
        names: &ValueSet,
        needs_repeats: impl Fn(&Query, &SeriesUse) -> bool,
    ) -> impl Iterator<Item = (&Query, &SeriesUse)> {
        let resolve = move |(query, used): UsePosition| {
            (&self.queries[query], &self.queries[query].uses[used])
        };
        let mut positions = self.by_name.find_candidates(names);
        for group in self.label_listings.values() {
            let (query, used) = resolve(group[0]);
            let count = if needs_repeats(query, used) {
                group.len()
            } else {
                1
            };
            positions.extend(&group[..count]);
        }
        positions.into_iter().map(resolve)
    }
}

impl Query {
    /// The query on one line, cut if it is very long.
    pub fn summary(&self) -> String {
        const BYTES_MAX: usize = 400;

        let line = Vec::from_iter(self.text.split_whitespace()).join(" ");
        let line = line.replace(char::is_control, " ");
        if line.len() <= BYTES_MAX {
            return line;
        }
        format!("{}...", &line[..line.floor_char_boundary(BYTES_MAX)])
    }
}
