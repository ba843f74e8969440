//! Builds target labels from Kubernetes objects.

use engine::discovery::{Target, sanitize};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// A target's labels under construction. For duplicate names, the last value wins.
#[derive(Clone, Debug, Default)]
pub struct TargetLabelBuilder(Vec<(String, String)>);

impl TargetLabelBuilder {
    /// Sets `__meta_kubernetes_<name>`.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        let name = format!("__meta_kubernetes_{name}");
        self.0.push((name, value.into()));
    }

    /// Like [`TargetLabelBuilder::set`], if there is a value.
    pub fn set_some(&mut self, name: &str, value: Option<impl Into<String>>) {
        if let Some(value) = value {
            self.set(name, value);
        }
    }

    /// Sets a label without the prefix.
    pub fn set_plain(&mut self, name: &str, value: impl Into<String>) {
        self.0.push((name.to_owned(), value.into()));
    }

    /// Sets `__address__`.
    pub fn set_address(&mut self, address: impl Into<String>) {
        self.set_plain("__address__", address);
    }

    /// Sets an object's name, labels and annotations.
    pub fn set_object(&mut self, kind: &str, object: &impl HasMetadata) {
        self.set(&format!("{kind}_name"), object.name());
        self.set_marks(kind, object);
    }

    /// Sets an object's labels and annotations.
    pub fn set_marks(&mut self, kind: &str, object: &impl HasMetadata) {
        for (name, value) in object.labels() {
            self.set_mark(kind, "label", name, value);
        }
        for (name, value) in object.annotations() {
            self.set_mark(kind, "annotation", name, value);
        }
    }

    fn set_mark(&mut self, kind: &str, what: &str, name: &str, value: &str) {
        let name = sanitize(name);
        self.set(&format!("{kind}_{what}_{name}"), value);
        self.set(&format!("{kind}_{what}present_{name}"), "true");
    }

    /// Returns these labels merged with `others`, which take precedence.
    pub fn and(&self, others: &Self) -> Self {
        let mut all = self.clone();
        all.0.extend(others.0.iter().cloned());
        all
    }

    /// Builds the target.
    pub fn into_target(self) -> Target {
        Target::new(self.0)
    }
}

/// An object with a name, labels and annotations.
pub trait HasMetadata {
    fn name(&self) -> &str;
    fn labels(&self) -> impl Iterator<Item = (&str, &str)>;
    fn annotations(&self) -> impl Iterator<Item = (&str, &str)>;
}

impl HasMetadata for ObjectMeta {
    fn name(&self) -> &str {
        name(self)
    }

    fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let marks = self.labels.iter().flatten();
        marks.map(|(name, value)| (&**name, &**value))
    }

    fn annotations(&self) -> impl Iterator<Item = (&str, &str)> {
        let marks = self.annotations.iter().flatten();
        marks.map(|(name, value)| (&**name, &**value))
    }
}

/// The name of an object.
pub fn name(metadata: &ObjectMeta) -> &str {
    metadata.name.as_deref().unwrap_or_default()
}

/// The namespace of an object. Empty for cluster-scoped objects.
pub fn namespace(metadata: &ObjectMeta) -> &str {
    metadata.namespace.as_deref().unwrap_or_default()
}

/// Returns an optional string, or an empty one.
pub fn text(value: &Option<String>) -> &str {
    value.as_deref().unwrap_or_default()
}
