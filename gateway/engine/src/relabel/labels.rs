//! The operations that rules need, for decoded and encoded labels.

use protos::prometheus::{LabelEditor, LabelSet};

/// Names and values are UTF-8. They are passed as bytes, so that encoded labels are not validated
/// again.
pub(super) trait EditableLabels {
    /// The value of a label, or empty if it is absent.
    fn value(&self, name: &str) -> &[u8];

    /// Sets a label. An empty value removes it.
    fn set_value(&mut self, name: &[u8], value: &[u8]);

    /// Sets labels in order, without a search for each of them.
    fn set_values(&mut self, labels: &[(Vec<u8>, Vec<u8>)]);

    fn retain_names(&mut self, keep: impl FnMut(&[u8]) -> bool);

    fn sorted(&mut self) -> impl Iterator<Item = (&[u8], &[u8])>;
}

/// Converts a name or value. Rules split strings only between characters, so it is valid.
pub(super) fn as_text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default()
}

impl EditableLabels for LabelSet {
    fn value(&self, name: &str) -> &[u8] {
        self.get(name).as_bytes()
    }

    fn set_value(&mut self, name: &[u8], value: &[u8]) {
        self.set(as_text(name), as_text(value));
    }

    fn set_values(&mut self, labels: &[(Vec<u8>, Vec<u8>)]) {
        for (name, value) in labels {
            let name = as_text(name);
            if value.is_empty() {
                self.retain(|present, _| present != name);
            } else {
                self.push(name, as_text(value));
            }
        }
        self.settle();
    }

    fn retain_names(&mut self, mut keep: impl FnMut(&[u8]) -> bool) {
        self.retain(|name, _| keep(name.as_bytes()));
    }

    fn sorted(&mut self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.sort();
        self.iter()
            .map(|(name, value)| (name.as_bytes(), value.as_bytes()))
    }
}

impl EditableLabels for LabelEditor<'_> {
    #[inline]
    fn value(&self, name: &str) -> &[u8] {
        self.get(name.as_bytes())
    }

    fn set_value(&mut self, name: &[u8], value: &[u8]) {
        self.set(name, value);
    }

    fn set_values(&mut self, labels: &[(Vec<u8>, Vec<u8>)]) {
        self.set_all(labels);
    }

    fn retain_names(&mut self, keep: impl FnMut(&[u8]) -> bool) {
        self.retain(keep);
    }

    fn sorted(&mut self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.iter()
    }
}
