//! Selects the span, event and resource attributes that become labels.

/// Attributes that become labels of a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dimension {
    /// A single attribute.
    Named {
        /// The attribute key.
        name: String,
        /// The value to use if the attribute is missing. Without a default, the label is omitted.
        default: Option<String>,
    },
    /// All attributes whose keys match a glob, in which `*` matches any characters and `?` matches
    /// one.
    Glob(String),
}
