//! Finds the selectors that may share a metric with another, without comparing it with each.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use crate::ValueSet;

type ItemsByKey<T> = BTreeMap<Vec<u8>, Vec<T>>;

/// Items, each of which has a set of metric names.
#[derive(Debug, Default)]
pub struct MetricNameIndex<T> {
    by_name: ItemsByKey<T>,
    by_prefix: ItemsByKey<T>,
    by_suffix: ItemsByKey<T>,
    /// The items that every search returns.
    unindexed: Vec<T>,
}

impl<T: Copy + Ord> MetricNameIndex<T> {
    /// Adds an item for the metrics with these `names`.
    pub fn insert(&mut self, names: &ValueSet, item: T) {
        let (map, keys) = if let Some(names) = names.values() {
            let names = names.iter().map(String::as_bytes);
            (&mut self.by_name, names.collect())
        } else if let Some(prefixes) = names.short_prefix_list() {
            (&mut self.by_prefix, prefixes)
        } else if let Some(suffixes) = names.short_suffix_list() {
            (&mut self.by_suffix, suffixes)
        } else {
            return self.unindexed.push(item);
        };
        for key in keys {
            map.entry(key.to_vec()).or_default().push(item);
        }
    }

    /// Returns every item that has one of `names`, and possibly others.
    pub fn find_candidates(&self, names: &ValueSet) -> BTreeSet<T> {
        let mut found = BTreeSet::from_iter(self.unindexed.iter().copied());
        if let Some(names) = names.values() {
            for name in names.iter().map(String::as_bytes) {
                found.extend(self.by_name.get(name).into_iter().flatten());
                found.extend(self.find_by_prefixes_of(name));
                let suffixed = (0..name.len()).filter_map(|at| self.by_suffix.get(&name[at..]));
                found.extend(suffixed.flatten());
            }
            return found;
        }

        for prefix in names.short_prefix_list().unwrap_or_else(|| vec![&[]]) {
            let named = starting_with(&self.by_name, prefix)
                .filter(|(name, _)| names.contains(&String::from_utf8_lossy(name)));
            let prefixed = starting_with(&self.by_prefix, prefix);
            found.extend(named.chain(prefixed).flat_map(|(_, items)| items));
            found.extend(self.find_by_prefixes_of(prefix));
        }
        found.extend(self.by_suffix.values().flatten());
        found
    }

    fn find_by_prefixes_of(&self, name: &[u8]) -> impl Iterator<Item = &T> {
        let prefixed = (1..=name.len()).filter_map(move |end| self.by_prefix.get(&name[..end]));
        prefixed.flatten()
    }
}

fn starting_with<'a, T>(
    map: &'a ItemsByKey<T>,
    prefix: &'a [u8],
) -> impl Iterator<Item = (&'a Vec<u8>, &'a Vec<T>)> {
    let later = map.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
    later.take_while(move |(key, _)| key.starts_with(prefix))
}
