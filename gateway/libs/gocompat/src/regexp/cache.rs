//! Keeps the regular expressions of a configuration, so that a reload compiles only the new ones.
//!
//! Only a load adds expressions, and it removes those that it has not used. Expressions that come
//! from telemetry therefore take no memory here.

use std::{
    cell::Cell,
    collections::BTreeMap,
    marker::PhantomData,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use regex::Regex;

use super::MatchExtent;

type PatternKey = (MatchExtent, String);

static CACHE: Mutex<BTreeMap<PatternKey, CachedRegex>> = Mutex::new(BTreeMap::new());

thread_local! {
    static CURRENT_LOAD: Cell<Option<LoadId>> = const { Cell::new(None) };
}

#[derive(Clone, Copy, Debug)]
struct LoadId {
    is_main: bool,
    number: u64,
}

#[derive(Debug)]
struct CachedRegex {
    regex: Arc<Regex>,
    /// The number of the last load that has used it, of the other configurations and the main one.
    used_by: [Option<u64>; 2],
}

/// Marks the expressions that this thread compiles as those of a configuration, until it is dropped.
#[derive(Debug)]
pub struct RegexLoad {
    id: LoadId,
    outer: Option<LoadId>,
    _thread_bound: PhantomData<*const ()>,
}

impl RegexLoad {
    /// The load of any other configuration leaves the expressions of the main one cached.
    pub fn begin(is_main: bool) -> Self {
        static LOADS: AtomicU64 = AtomicU64::new(0);

        let number = LOADS.fetch_add(1, Ordering::Relaxed);
        let id = LoadId { is_main, number };
        Self {
            id,
            outer: CURRENT_LOAD.replace(Some(id)),
            _thread_bound: PhantomData,
        }
    }
}

impl Drop for RegexLoad {
    fn drop(&mut self) {
        CURRENT_LOAD.set(self.outer);
        CACHE.lock().retain(|_, cached| {
            cached.used_by[usize::from(self.id.is_main)].take_if(|last| *last < self.id.number);
            cached.used_by.iter().any(Option::is_some)
        });
    }
}

impl CachedRegex {
    fn mark_used(&mut self, load: Option<LoadId>) -> Arc<Regex> {
        if let Some(LoadId { is_main, number }) = load {
            let last = &mut self.used_by[usize::from(is_main)];
            *last = (*last).max(Some(number));
        }
        self.regex.clone()
    }
}

pub(super) fn get_or_compile(
    pattern: PatternKey,
    compile: impl FnOnce() -> Result<Regex, String>,
) -> Result<Arc<Regex>, String> {
    let load = CURRENT_LOAD.get();
    if let Some(cached) = CACHE.lock().get_mut(&pattern) {
        return Ok(cached.mark_used(load));
    }

    let regex = Arc::new(compile()?);
    if load.is_none() {
        return Ok(regex);
    }
    let used_by = [None; 2];
    let mut cache = CACHE.lock();
    let cached = cache
        .entry(pattern)
        .or_insert(CachedRegex { regex, used_by });
    Ok(cached.mark_used(load))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the patterns that were compiled.
    fn load<'a>(is_main: Option<bool>, patterns: &[&'a str]) -> Vec<&'a str> {
        let _load = is_main.map(RegexLoad::begin);
        let mut compiled = Vec::new();
        for pattern in patterns {
            let regex = get_or_compile((MatchExtent::Anywhere, pattern.to_string()), || {
                compiled.push(*pattern);
                Ok(Regex::new(pattern).unwrap())
            });
            assert_eq!(regex.unwrap().as_str(), *pattern);
        }
        compiled
    }

    #[test]
    fn only_the_expressions_of_the_last_load_stay_compiled() {
        assert_eq!(
            load(Some(true), &["kept", "kept", "removed"]),
            ["kept", "removed"]
        );
        assert_eq!(
            load(None, &["kept", "dynamic", "dynamic"]),
            ["dynamic", "dynamic"]
        );
        assert_eq!(load(Some(false), &["remote"]), ["remote"]);
        assert_eq!(load(Some(true), &["kept", "added"]), ["added"]);
        assert_eq!(
            load(None, &["kept", "added", "remote", "removed"]),
            ["removed"]
        );

        // In the same test, because the cache belongs to the process.
        let _load = RegexLoad::begin(true);
        let whole = || super::super::whole_match("kept").unwrap();
        assert!(Arc::ptr_eq(&whole(), &whole()));
        assert!(!whole().is_match("unkept"));
        assert!(super::super::search("kept").unwrap().is_match("unkept"));
    }
}
