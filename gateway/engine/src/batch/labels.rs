//! The label set that identifies a log stream or a profile.

use std::fmt;

/// The label that names the service of a stream.
pub const SERVICE_NAME: &str = "service_name";

/// The labels from which Loki derives the service name if `service_name` is missing, in order of
/// precedence.
const SERVICES: [&str; 13] = [
    "service",
    "app",
    "application",
    "app_name",
    "name",
    "app_kubernetes_io_name",
    "container",
    "container_name",
    "k8s_container_name",
    "component",
    "workload",
    "job",
    "k8s_job_name",
];

/// Name-value pairs with unique names, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Labels {
    pairs: Vec<(String, String)>,
}

/// The approximate heap memory of name-value pairs, in bytes.
pub(super) fn pairs_size(pairs: &[(String, String)]) -> usize {
    let lengths = pairs.iter().map(|(name, value)| name.len() + value.len());
    size_of_val(pairs) + lengths.sum::<usize>()
}

impl Labels {
    /// The value of a label.
    pub fn get(&self, name: &str) -> Option<&str> {
        let index = self.find(name).ok()?;
        Some(&self.pairs[index].1)
    }

    /// The approximate memory that a copy takes, in bytes.
    pub fn memory_size(&self) -> usize {
        size_of::<Self>() + pairs_size(&self.pairs)
    }

    /// Sets a label, replacing any existing value.
    pub fn set(&mut self, name: impl Into<String>, value: impl Into<String>) {
        let name = name.into();
        let value = value.into();
        match self.find(&name) {
            Ok(index) => self.pairs[index].1 = value,
            Err(index) => self.pairs.insert(index, (name, value)),
        }
    }

    /// Removes a label.
    pub fn remove(&mut self, name: &str) {
        if let Ok(index) = self.find(name) {
            self.pairs.remove(index);
        }
    }

    /// Keeps the labels for whose name and value `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&str, &str) -> bool) {
        self.pairs.retain(|(name, value)| keep(name, value));
    }

    /// Returns the name and value of the label that identifies the service.
    pub fn service(&self) -> Option<(&'static str, &str)> {
        let mut names = [SERVICE_NAME].into_iter().chain(SERVICES);
        names.find_map(|name| {
            let value = self.get(name).filter(|value| !value.is_empty());
            Some((name, value?))
        })
    }

    /// Iterates over the labels in name order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Whether there are no labels.
    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.pairs
            .binary_search_by(|(key, _)| key.as_str().cmp(name))
    }
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for Labels {
    /// The last value for a name wins.
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> Self {
        let pairs = pairs
            .into_iter()
            .map(|(name, value)| (name.into(), value.into()));
        Self::from_unsorted(pairs.collect())
    }
}

impl Labels {
    fn from_unsorted(mut pairs: Vec<(String, String)>) -> Self {
        pairs.sort_by(|a, b| a.0.cmp(&b.0));

        pairs.dedup_by(|later, earlier| {
            let is_same = later.0 == earlier.0;
            if is_same {
                std::mem::swap(later, earlier);
            }
            is_same
        });
        Self { pairs }
    }
}

impl fmt::Display for Labels {
    /// Formats the labels as a selector: `{job="a", pod="b"}`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("{")?;
        for (index, (name, value)) in self.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            write!(formatter, "{comma}{name}={value:?}")?;
        }
        formatter.write_str("}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_label_follows_precedence() {
        let labels = |pairs: &[(&str, &str)]| pairs.iter().copied().collect::<Labels>();
        let both = labels(&[("job", "a"), ("app", "b"), ("service_name", "")]);
        assert_eq!(both.service(), Some(("app", "b")));
        let all = labels(&[("app", "b"), ("service_name", "c")]);
        assert_eq!(all.service(), Some(("service_name", "c")));
        assert_eq!(labels(&[("pod", "p")]).service(), None);
    }

    #[test]
    fn labels_are_sorted_and_unique() {
        let mut labels: Labels = [("pod", "b"), ("job", "x"), ("pod", "c")]
            .into_iter()
            .collect();
        labels.set("app", "say \"hi\"");
        assert_eq!(
            labels.to_string(),
            r#"{app="say \"hi\"", job="x", pod="c"}"#
        );
        assert_eq!((labels.get("job"), labels.get("no")), (Some("x"), None));
        assert_eq!(Labels::default().to_string(), "{}");
    }
}
