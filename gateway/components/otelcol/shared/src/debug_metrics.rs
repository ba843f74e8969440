//! The `debug_metrics` block of most components.

/// Configures the component's own metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DebugMetrics {
    /// Whether to omit high-cardinality labels.
    #[attr(
        default = true,
        unused = "Corten has no per-connection address or port labels"
    )]
    pub disable_high_cardinality_metrics: bool,
    /// Level of detail.
    #[attr(default = DetailLevel::Detailed, unused = "Corten always exposes all of its metrics")]
    pub level: DetailLevel,
}

/// A level of detail.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum DetailLevel {
    /// No metrics.
    #[keyword("none")]
    None,
    /// Essential metrics only.
    #[keyword("basic")]
    Basic,
    /// Essential and additional metrics.
    #[keyword("normal")]
    Normal,
    /// All metrics.
    #[keyword("detailed")]
    Detailed,
}
