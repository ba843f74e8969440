//! Moves undecided traces and cached decisions to their new owners when the ring changes.

use std::{collections::BTreeMap, sync::Arc};

use engine::{
    batch::Tenant, cluster::StateExport, stateful::ExportRequest, trace_tracker::TraceId,
};
use futures::future::join_all;
use hashbrown::HashSet;
use ring::RingKey;

use super::{
    super::{
        moved_decisions::{MovedDecisions, encode_decisions},
        sampled_ids::{CHUNK_IDS, SampledId},
        traces::{Decisions, ROUND_TRACES, SpanOutcome},
    },
    FinishedJob, SamplingWorker,
    sender::{NO_DESTINATION, SpanDestination, SpanSelection},
};

impl SamplingWorker {
    /// Starts a job that hands decisions and undecided traces off to their current owners. Traces that
    /// fail to transfer stay here, and are decided here if they become due first.
    pub(super) fn start_handoff(&mut self, request: ExportRequest) {
        if !self.is_routed() {
            return;
        }

        let export = request.export.clone();
        let decisions = self.select_moving_decisions(&export);
        let owner = |id: &TraceId| export.new_owner(RingKey::from_identity(id));
        let leaving = self.traces.leaving(|id| owner(id).is_some());
        if leaving.is_empty() && decisions.is_empty() {
            return;
        }
        let members: HashSet<_> = leaving.iter().filter_map(|(id, _)| owner(id)).collect();
        let members: Vec<_> = members.into_iter().map(str::to_owned).collect();

        let mut selection = SpanSelection::new(&self.traces, self.budget.is_some());
        let mut owners = Vec::with_capacity(leaving.len());
        for (id, trace) in &leaving {
            let owner = owner(id);
            let index = members.iter().position(|member| Some(&**member) == owner);
            let to = index.map_or(NO_DESTINATION, |index| index as u64);
            selection.add(&self.traces, *id, trace, to);
            owners.push(to);
        }
        self.job_traces = leaving.len();
        self.is_handing_off = !leaving.is_empty();

        let sender = self.sender();
        let destination = SpanDestination::Members(export, members);
        self.job.spawn(async move {
            // They go first, so that the new owner recognises the remainders among the spans.
            let mut sends = Vec::new();
            for (member, decisions) in decisions {
                sends.push(send_decisions(
                    &request.export,
                    &sender.key.tenant,
                    member,
                    decisions,
                ));
            }
            join_all(sends).await;

            let failures = sender.send(selection, &destination).await;
            drop(request);
            FinishedJob {
                traces: leaving,
                owners: Some(owners),
                import: None,
                failures,
            }
        });
    }

    /// Returns the decisions of each other member, once for each ring. They also stay here, because
    /// spans can still reach this node.
    fn select_moving_decisions(
        &mut self,
        export: &StateExport,
    ) -> BTreeMap<String, MovedDecisions> {
        let ring = export.ownership();
        let previous = self.exported_ring.replace(ring.clone());
        if previous.is_some_and(|previous| Arc::ptr_eq(&previous, ring)) {
            return BTreeMap::new();
        }

        let mut members: BTreeMap<&str, MovedDecisions> = BTreeMap::new();
        for cached in self.traces.decisions() {
            if let Some(member) = export.new_owner(RingKey::from_identity(&cached.id)) {
                members.entry(member).or_default().cached.push(cached);
            }
        }
        for (id, second) in self.logs.iter().flat_map(|logs| logs.ids.iter()) {
            if let Some(member) = export.new_owner(RingKey::from_identity(&id)) {
                let moved = members.entry(member).or_default();
                moved.sampled_ids.push((id, second));
            }
        }
        let members = members.into_iter();
        members
            .map(|(member, decisions)| (member.to_owned(), decisions))
            .collect()
    }

    /// Applies the decisions in a record. It is acknowledged once a journal page has them.
    pub(super) fn import(&mut self, position: wal::Position, mut moved: MovedDecisions) {
        match &mut self.logs {
            Some(logs) => logs.add(&self.common, &self.key, &moved.sampled_ids),
            None => moved.sampled_ids.clear(),
        }
        let (decisions, excluded) = self.traces.import(position, moved.cached);
        for (number, spans) in excluded.into_iter().flat_map(|(_, trace)| trace.pieces) {
            self.finish_spans(number, spans, SpanOutcome::NotSampled);
        }
        self.update_count();

        if decisions.is_empty() && moved.sampled_ids.is_empty() {
            self.acknowledge(position, &[]);
        } else {
            self.imports
                .push_back((position, decisions, moved.sampled_ids));
        }
    }

    /// Returns the record and the decisions of the oldest import, for the page of the next round.
    pub(super) fn take_import(&mut self) -> (Option<wal::Position>, Decisions, Vec<SampledId>) {
        let Some((position, mut decisions, sampled_ids)) = self.imports.pop_front() else {
            return (None, Decisions::new(), Vec::new());
        };
        // The page would claim that the decision has evaluated the spans of a remainder.
        decisions.retain(|(id, decision)| decision.is_sampled || !self.traces.is_open(id));
        (Some(position), decisions, sampled_ids)
    }
}

/// After a failure, which the transfer reports, the member decides the late spans on their own.
async fn send_decisions(
    export: &StateExport,
    tenant: &Tenant,
    member: String,
    decisions: MovedDecisions,
) {
    let mut cached = decisions.cached.chunks(ROUND_TRACES);
    let mut ids = decisions.sampled_ids.chunks(CHUNK_IDS);
    for _ in 0..cached.len().max(ids.len()) {
        let (cached, ids) = (cached.next(), ids.next());
        let chunk = encode_decisions(tenant, cached.unwrap_or_default(), ids.unwrap_or_default());
        if export.send(&member, chunk).await.is_err() {
            return;
        }
    }
}
