//! Resource limits for a request, and the counts they are checked against.
//!
//! A size limit is not enough: an empty sub-message takes two bytes on the wire and up to 264 in
//! memory, so 64 MiB (65 kB of gzip) would decode into 8.6 GiB. Elements are therefore counted
//! before decoding.

/// The usual request body limit, which the limits below are scaled to.
const BODY: u64 = 20 * 1024 * 1024;

/// Maximum sub-messages per request. The densest real traffic (short attributes) has one per eight
/// bytes, or 2.6 million in a 20 MiB body.
const ELEMENTS: u64 = 4 * 1024 * 1024;

/// Maximum nesting depth below the request. This matches the Rust, Java and C++ protobuf decoders,
/// which would reject deeper bodies downstream.
pub(crate) const NESTING: u32 = 100;

/// Maximum estimated size of the decoded request in bytes. The densest real 20 MiB body decodes to
/// about 250 MiB.
const HEAP: u64 = 512 * 1024 * 1024;

/// The limits that [`check`](crate::check), the JSON reader and the translators enforce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// Maximum number of sub-messages at all levels.
    pub elements: u64,
    /// Maximum nesting depth below the request. Capped at 100, the limit of protobuf decoders.
    pub depth: u32,
    /// Memory limit in bytes. [`check`](crate::check) compares it with the estimated size of the decoded request. A
    /// translator may use half of it for its output and half for intermediate structures.
    pub heap: u64,
}

impl Budget {
    /// No limits other than the nesting depth that decoders support.
    pub const UNLIMITED: Self = Self {
        elements: u64::MAX,
        depth: NESTING,
        heap: u64::MAX,
    };

    /// The default budget for a server that accepts bodies up to `bytes_max`. Above 20 MiB the
    /// limits scale with it, so that bodies the operator allows are not refused for their size.
    pub fn for_bodies(bytes_max: u64) -> Self {
        let times = bytes_max.div_ceil(BODY).max(1);
        Self {
            elements: ELEMENTS.saturating_mul(times),
            depth: NESTING,
            heap: HEAP.saturating_mul(times),
        }
    }

    /// The effective depth limit.
    pub(crate) fn levels(&self) -> usize {
        self.depth.min(NESTING) as usize
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self::for_bodies(BODY)
    }
}

/// Counts gathered while validating a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Log records, data points or spans.
    pub items: u64,
    /// Sub-messages and repeated strings at all levels.
    pub elements: u64,
    /// Estimated size of the decoded request in bytes, allowing for vector doubling. It can be up
    /// to four times the real size.
    pub heap_estimate: u64,
    /// `ResourceLogs`, `ResourceMetrics` or `ResourceSpans`.
    pub resources: u32,
    /// Number of problems that decode but that backends reject: IDs of the wrong length, spans
    /// without IDs, metrics without a name.
    pub invalid: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_scales_with_body_limit() {
        let budget = Budget::default();
        assert_eq!(Budget::for_bodies(0), budget);
        assert_eq!(Budget::for_bodies(4 * 1024 * 1024), budget);
        let larger = Budget::for_bodies(100 * 1024 * 1024);
        assert_eq!(
            (larger.elements, larger.heap),
            (5 * budget.elements, 5 * budget.heap)
        );
        assert_eq!(Budget::for_bodies(u64::MAX).heap, u64::MAX);
    }
}
