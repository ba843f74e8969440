//! What is wrong with a component that reads in many places: the others go on, and its health names those that
//! do not.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use engine::graph::{ComponentContext, Health};

/// Problems that are named. Of others it is said how many there are.
const NAMED_MAX: usize = 3;

/// What is wrong, by its place.
pub(super) struct Problems {
    ctx: ComponentContext,
    /// What is said where nothing is wrong.
    fine: &'static str,
    known: Mutex<BTreeMap<String, String>>,
}

impl Problems {
    pub(super) fn new(ctx: &ComponentContext, fine: &'static str) -> Self {
        Self {
            ctx: ctx.clone(),
            fine,
            known: Mutex::default(),
        }
    }

    /// Something is wrong in a place. Whether that is news: then it is to be logged.
    pub(super) fn add(&self, place: &str, why: &str) -> bool {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.get(place).is_some_and(|known| known == why) {
            return false;
        }
        known.insert(place.to_owned(), why.to_owned());
        self.report(&known);
        true
    }

    /// Nothing is wrong in a place, or it is read no more.
    pub(super) fn remove(&self, place: &str) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.remove(place).is_some() {
            self.report(&known);
        }
    }

    /// Whether something is wrong in a place.
    pub(super) fn has(&self, place: &str) -> bool {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.contains_key(place)
    }

    fn report(&self, known: &BTreeMap<String, String>) {
        self.ctx.report(match known.is_empty() {
            true => Health::healthy(self.fine),
            false => Health::unhealthy(sum(known)),
        });
    }
}

fn sum(known: &BTreeMap<String, String>) -> String {
    let named: Vec<&str> = known.values().take(NAMED_MAX).map(String::as_str).collect();
    match known.len().saturating_sub(NAMED_MAX) {
        0 => named.join("; "),
        others => format!("{}; and {others} more", named.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_problems_are_named_and_the_others_counted() {
        let known = |count: usize| {
            let places = (0..count).map(|number| (number.to_string(), format!("no {number}")));
            sum(&places.collect())
        };
        assert_eq!(known(1), "no 0");
        assert_eq!(known(3), "no 0; no 1; no 2");
        assert_eq!(known(5), "no 0; no 1; no 2; and 2 more");
    }
}
