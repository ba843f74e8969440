//! The chunks in which finished decisions move to the new owners of their traces.
//!
//! A chunk is a valid trace request without spans. It is therefore queued in order with the spans
//! that follow it, and a 0.3.0 member acknowledges it without any effect.

use bytes::Bytes;
use engine::{
    batch::{RequestMetadata, Tenant},
    cluster::StateChunk,
    trace_tracker::TraceId,
};
use prost::Message;

use super::{
    probability::ThresholdUpdate,
    sampled_ids::{SampledId, decode_ids, encode_ids},
    traces::{CachedDecision, DecisionReason, TraceDecision},
};

/// The metadata entry that marks a chunk. Clients cannot send a header of this name.
const DECISIONS_KEY: &str = ":sampling.decisions";

/// The code of the first policy as a reason. Lower codes are the other reasons.
const FIRST_POLICY: u32 = 4;

#[derive(Message)]
struct DecisionChunk {
    /// The field number is unused in OTLP.
    #[prost(message, repeated, tag = "100")]
    decisions: Vec<MovedDecision>,
    /// These are only for logs, and do not enter the decision cache.
    #[prost(bytes = "bytes", tag = "101")]
    sampled_ids: Bytes,
}

#[derive(Message)]
struct MovedDecision {
    #[prost(bytes = "vec", tag = "1")]
    trace: Vec<u8>,
    #[prost(bool, tag = "2")]
    is_sampled: bool,
    #[prost(uint32, tag = "3")]
    reason: u32,
    #[prost(fixed64, optional, tag = "4")]
    threshold: Option<u64>,
    #[prost(uint32, tag = "5")]
    second: u32,
}

impl MovedDecision {
    fn encode_cached(cached: &CachedDecision) -> Self {
        Self {
            trace: cached.id.to_vec(),
            is_sampled: cached.decision.is_sampled,
            reason: match cached.decision.reason {
                DecisionReason::Unknown => 0,
                DecisionReason::NoPolicy => 1,
                DecisionReason::OverBudget => 2,
                DecisionReason::TooLarge => 3,
                DecisionReason::Policy(index) => FIRST_POLICY + u32::from(index),
            },
            threshold: cached.decision.threshold.to_bits(),
            second: cached.second,
        }
    }

    fn into_cached(self) -> Option<CachedDecision> {
        let reason = match self.reason {
            0 => DecisionReason::Unknown,
            1 => DecisionReason::NoPolicy,
            2 => DecisionReason::OverBudget,
            3 => DecisionReason::TooLarge,
            code => u16::try_from(code - FIRST_POLICY)
                .map_or(DecisionReason::Unknown, DecisionReason::Policy),
        };
        let threshold = self.threshold.map(ThresholdUpdate::from_bits);
        Some(CachedDecision {
            id: TraceId::try_from(self.trace).ok()?,
            decision: TraceDecision {
                threshold: threshold.unwrap_or_default(),
                ..TraceDecision::new(self.is_sampled, reason)
            },
            second: self.second,
        })
    }
}

/// What moves to one node.
#[derive(Debug, Default)]
pub(super) struct MovedDecisions {
    pub(super) cached: Vec<CachedDecision>,
    pub(super) sampled_ids: Vec<SampledId>,
}

pub(super) fn encode_decisions(
    tenant: &Tenant,
    cached: &[CachedDecision],
    sampled_ids: &[SampledId],
) -> StateChunk {
    let chunk = DecisionChunk {
        decisions: cached.iter().map(MovedDecision::encode_cached).collect(),
        sampled_ids: encode_ids(sampled_ids),
    };
    StateChunk {
        metadata: RequestMetadata::new([(DECISIONS_KEY.to_owned(), "1".to_owned())]),
        ..StateChunk::new(tenant.clone(), chunk.encode_to_vec().into())
    }
}

/// Returns the decisions in a request. There are none unless it is a chunk from another node.
pub(super) fn decode_decisions(metadata: &RequestMetadata, body: &[u8]) -> MovedDecisions {
    if metadata.values(DECISIONS_KEY).next().is_none() {
        return MovedDecisions::default();
    }
    let chunk = DecisionChunk::decode(body).unwrap_or_default();
    let decisions = chunk.decisions.into_iter();
    MovedDecisions {
        cached: decisions.filter_map(MovedDecision::into_cached).collect(),
        sampled_ids: decode_ids(chunk.sampled_ids),
    }
}

#[cfg(test)]
mod tests {
    use protos::{Budget, Signal};

    use super::{super::probability::threshold_for, *};

    #[test]
    fn chunk_is_a_request_without_spans_that_no_client_can_send() {
        let sampled = TraceDecision {
            threshold: ThresholdUpdate::RaiseWithRandomness(threshold_for(0.25)),
            ..TraceDecision::new(true, DecisionReason::Policy(0))
        };
        let dropped = TraceDecision::new(false, DecisionReason::OverBudget);
        let decisions = [(1, sampled), (2, dropped)].map(|(number, decision)| CachedDecision {
            id: [number; 16],
            decision,
            second: 100,
        });

        let ids = [([3; 16], 90)];
        let StateChunk { metadata, body, .. } =
            encode_decisions(&Tenant::default(), &decisions, &ids);
        let moved = decode_decisions(&metadata, &body);
        assert_eq!(moved.cached, decisions);
        assert_eq!(moved.sampled_ids, ids);
        let forged = decode_decisions(&RequestMetadata::default(), &body);
        assert!(forged.cached.is_empty() && forged.sampled_ids.is_empty());

        let budget = Budget::for_bodies(body.len() as u64);
        let counts = protos::check(Signal::Traces, &body, &budget).unwrap();
        assert_eq!((counts.items, protos::resources(&body).count()), (0, 0));
    }
}
