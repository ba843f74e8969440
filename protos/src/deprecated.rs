//! Former names of public items. Each module here is re-exported by the module of the same name.

#[deprecated = "renamed to `ExpiringState`"]
pub use crate::ExpiringState as Remembered;
#[deprecated = "renamed to `UndoableState`"]
pub use crate::UndoableState as Revocable;

/// Former name of [`AppliedDeltas`](crate::AppliedDeltas).
#[deprecated = "renamed to `AppliedDeltas`"]
pub type Brought = crate::AppliedDeltas;

/// Former name of [`ParseSignalError`](crate::ParseSignalError).
#[deprecated = "renamed to `ParseSignalError`"]
pub type UnknownSignal = crate::ParseSignalError;

/// Former name of [`InvalidReason`](crate::InvalidReason).
#[deprecated = "renamed to `InvalidReason`"]
pub type Invalid = crate::InvalidReason;

/// Former name of [`WireErrorKind`](crate::WireErrorKind).
#[deprecated = "renamed to `WireErrorKind`"]
pub type Reason = crate::WireErrorKind;

/// Former name of [`SentDeltas`](crate::SentDeltas).
#[deprecated = "renamed to `SentDeltas`"]
pub type Parts = crate::SentDeltas;

/// Former name of [`LatestPoints`](crate::LatestPoints).
#[deprecated = "renamed to `LatestPoints`"]
pub type Latest = crate::LatestPoints;

/// Former name of [`StartTimePolicy`](crate::StartTimePolicy).
#[deprecated = "renamed to `StartTimePolicy`"]
pub type Begin = crate::StartTimePolicy;

/// Former name of [`StartTimes`](crate::StartTimes).
#[deprecated = "renamed to `StartTimes`"]
pub type Starts = crate::StartTimes;

/// Former name of [`FirstPointPolicy`](crate::FirstPointPolicy).
#[deprecated = "renamed to `FirstPointPolicy`"]
pub type First = crate::FirstPointPolicy;

/// Former name of [`DeltaState`](crate::DeltaState).
#[deprecated = "renamed to `DeltaState`"]
pub type Deltas = crate::DeltaState;

/// Former name of [`RunningTotals`](crate::RunningTotals).
#[deprecated = "renamed to `RunningTotals`"]
pub type Totals = crate::RunningTotals;

/// Former name of [`SplitPart`](crate::SplitPart).
#[deprecated = "renamed to `SplitPart`"]
pub type Part = crate::SplitPart;

/// Former name of [`SplitGranularity`](crate::SplitGranularity).
#[deprecated = "renamed to `SplitGranularity`"]
pub type Grain = crate::SplitGranularity;

pub(crate) mod from_otlp {
    #[deprecated = "renamed to `OutputLimitError`"]
    pub use crate::prometheus::from_otlp::OutputLimitError as TooLarge;
}

pub(crate) mod loki {
    #[deprecated = "renamed to `PushRequestError`"]
    pub use crate::loki::PushRequestError as Malformed;
    #[deprecated = "renamed to `split_points`"]
    pub use crate::loki::split_points as joints;
}

pub(crate) mod pprof {
    #[deprecated = "renamed to `FlameGraph`"]
    pub use crate::pprof::FlameGraph as Measured;
    #[deprecated = "renamed to `FlameNode`"]
    pub use crate::pprof::FlameNode as Flame;
    #[deprecated = "renamed to `ProfileBuilder`"]
    pub use crate::pprof::ProfileBuilder as Maker;
    #[deprecated = "renamed to `ProfileError`"]
    pub use crate::pprof::ProfileError as Malformed;
    #[deprecated = "renamed to `flame_graph`"]
    pub use crate::pprof::flame_graph as measured;
    #[deprecated = "renamed to `is_profile_prefix`"]
    pub use crate::pprof::is_profile_prefix as begins_well;
}

pub(crate) mod prometheus {
    #[deprecated = "renamed to `DuplicateLabelError`"]
    pub use crate::prometheus::DuplicateLabelError as Duplicate;
    #[deprecated = "renamed to `HistogramError`"]
    pub use crate::prometheus::HistogramError as HistogramFault;
    #[deprecated = "renamed to `split_points`"]
    pub use crate::prometheus::split_points as joints;
}

pub(crate) mod splunk {
    #[deprecated = "renamed to `HecError`"]
    pub use crate::splunk::HecError as Failure;
}
