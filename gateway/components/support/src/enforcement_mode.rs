//! The `mode` argument of components that remove data to reduce cost.

/// Whether a component removes data, or only counts what it would remove.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnforcementMode {
    /// The data is removed.
    #[keyword("enforce")]
    Enforce,
    /// The data is counted, and forwarded unchanged.
    #[keyword("observe")]
    Observe,
}
