//! A listing of an interface, and its comparison with an earlier one.
//!
//! A baseline has one line per subject, followed by its facts, separated by tabs.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    fmt::Display,
    fs,
};

use super::BASELINE;

/// Marks a fact that users must satisfy, such as a required argument.
const DEMAND: char = '!';

/// Facts by subject. A subject may gain offers and lose demands, but not the reverse.
#[derive(Default)]
pub(super) struct PublicSurface(BTreeMap<String, BTreeSet<String>>);

impl PublicSurface {
    pub(super) fn offer(&mut self, subject: &str, fact: impl Display) {
        self.0
            .entry(subject.to_owned())
            .or_default()
            .insert(fact.to_string());
    }

    pub(super) fn demand(&mut self, subject: &str, fact: impl Display) {
        self.offer(subject, format!("{DEMAND}{fact}"));
    }

    /// Compares with the baseline of this name, and then records it if that is requested.
    pub(super) fn check(&self, name: &str) {
        let path = format!("{BASELINE}/{name}.tsv");
        let baseline = Self::parse(&fs::read_to_string(&path).unwrap());
        let is_recording = env::var_os("CORTEN_RECORD_BASELINE").is_some();

        if baseline.0.is_empty() {
            assert!(is_recording, "{path} is empty");
        } else {
            let breaks = self.find_breaks(&baseline);
            assert!(
                breaks.is_empty(),
                "incompatible with {path}:\n{}",
                breaks.join("\n")
            );
        }
        if is_recording {
            fs::write(path, self.render()).unwrap();
        }
    }

    fn find_breaks(&self, baseline: &Self) -> Vec<String> {
        let mut breaks = Vec::new();
        for (subject, old) in &baseline.0 {
            let Some(new) = self.0.get(subject) else {
                breaks.push(format!("{subject} is gone"));
                continue;
            };
            for fact in old.difference(new).filter(|fact| !fact.starts_with(DEMAND)) {
                breaks.push(format!("{subject} has lost {fact}"));
            }
            for fact in new
                .difference(old)
                .filter_map(|fact| fact.strip_prefix(DEMAND))
            {
                breaks.push(format!("{subject} now requires {fact}"));
            }
        }
        breaks
    }

    fn parse(text: &str) -> Self {
        let mut surface = Self::default();
        for line in text.lines() {
            let (subject, facts) = line.split_once('\t').unwrap();
            for fact in facts.split('\t') {
                surface.offer(subject, fact);
            }
        }
        surface
    }

    fn render(&self) -> String {
        let mut text = String::new();
        for (subject, facts) in &self.0 {
            text += subject;
            text.extend(facts.iter().flat_map(|fact| ["\t", fact]));
            text.push('\n');
        }
        text
    }
}
