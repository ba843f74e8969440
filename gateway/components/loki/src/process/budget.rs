//! `stage.budget`: keeps each tenant's lines within a number of bytes per second.
//!
//! It has a second output, and must not see a line twice or before it is masked. It therefore runs
//! on the result of the other stages, in place of the component's output.

use std::{borrow::Cow, collections::BTreeMap, convert::Infallible};

use engine::{
    batch::{
        Batch, CommitEffects, ConsumeFuture, Consumer, Labels, LokiEntry, LokiPayload, LokiStream,
        Refusal, Signal, StagedWrites, TENANT_LABEL, Tenant,
    },
    graph::{ComponentContext, ComponentError, Fanout},
};
use log_budget::{Candidates, LEVEL_KEYS, LineTally, LogLevel, LogLine, TRACE_KEYS, Verdict};
use support::{
    ArgumentError,
    line_budget::{
        BudgetArguments, BudgetOutputs, LineBudget, SAMPLE_RATE, prior_sample_rate,
        write_service_part,
    },
    log_selector::LogSelector,
};

use crate::{LogsReceiver, fanout};

/// Keeps each tenant's lines within a budget for the whole cluster, by thinning the most frequent
/// patterns of the busiest services. It must be the last stage. Public preview, specific to Corten.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct BudgetStage {
    #[squash]
    budget: BudgetArguments,
    /// The labels that identify a service. By default, the label from which Loki derives
    /// `service_name`, such as `service`, `app`, `container` or `job`.
    #[attr]
    by: Option<Vec<String>>,
    /// LogQL stream selector with optional line filters, such as `{audit="true"}`. Matching lines
    /// always pass, and are charged only to their own service.
    #[attr(default)]
    keep: String,
    /// Receivers of the lines over the budget, such as an archive. Without any, they are dropped.
    #[attr(default)]
    overflow_to: Vec<LogsReceiver>,
}

impl BudgetStage {
    fn check(&self) -> Result<(), ArgumentError> {
        let selector = self.selector().map(drop);
        selector.map_err(|error| ArgumentError::new("keep", error))
    }

    fn selector(&self) -> Result<Option<LogSelector>, ComponentError> {
        (!self.keep.is_empty())
            .then(|| LogSelector::new(&self.keep))
            .transpose()
    }

    /// # Errors
    /// Fails if `keep` is invalid.
    pub(super) fn build(
        &self,
        ctx: &ComponentContext,
        kept: Fanout,
    ) -> Result<StreamBudget, ComponentError> {
        let overflow = fanout(&self.overflow_to).for_output_of(ctx, "overflow_to", Signal::Logs);
        Ok(StreamBudget {
            ctx: ctx.clone(),
            budget: LineBudget::new(self.budget.clone(), ctx),
            by: self.by.clone(),
            keep: self.selector()?,
            outputs: BudgetOutputs::new(ctx, kept, overflow),
        })
    }
}

/// Applies a budget to Loki streams.
pub(super) struct StreamBudget {
    ctx: ComponentContext,
    budget: LineBudget,
    by: Option<Vec<String>>,
    keep: Option<LogSelector>,
    outputs: BudgetOutputs,
}

/// The verdicts of each stream by its index. A stream without an entry passes.
type StreamVerdicts = BTreeMap<usize, Vec<Verdict>>;

impl StreamBudget {
    pub(super) async fn maintain(&self) -> Infallible {
        self.budget.maintain().await
    }

    fn tally<'a>(&self, streams: impl Iterator<Item = &'a LokiStream>, now: i64) -> LineTally {
        let mut tally = LineTally::new(now);
        let mut service = String::new();
        for LokiStream { labels, entries } in streams {
            service.clear();
            let named = self.by.iter().flatten();
            let named = named.filter_map(|name| Some((name.as_str(), labels.get(name)?)));
            let derived = self.by.is_none().then(|| labels.service()).flatten();
            for (name, value) in named.chain(derived) {
                write_service_part(&mut service, name, value);
            }

            tally.set_service(&service);
            for entry in entries {
                tally.add(entry.timestamp_nanoseconds, 0, charged_size(entry));
            }
        }
        tally
    }

    fn add_candidate(&self, candidates: &mut Candidates, labels: &Labels, entry: &LokiEntry) {
        let find_label = |keys: &[&str]| {
            let is_listed = |name: &str| keys.iter().any(|key| key.eq_ignore_ascii_case(name));
            let label = labels.iter().find(|(name, _)| is_listed(name));
            label.map(|(_, value)| value)
        };
        let attributes: Vec<_> = (entry.metadata.iter())
            .map(|(name, value)| (name.as_str(), Cow::Borrowed(value.as_str())))
            .collect();
        let is_exempt = |keep: &LogSelector| keep.matches(labels, &entry.line);
        candidates.push(&LogLine {
            text: &entry.line,
            attributes: &attributes,
            bytes: charged_size(entry),
            time: entry.timestamp_nanoseconds,
            level: find_label(LEVEL_KEYS).and_then(LogLevel::from_field),
            trace_id: find_label(TRACE_KEYS).map(Into::into),
            sample_rate: find_sample_rate(labels, entry),
            is_exempt: self.keep.as_ref().is_some_and(is_exempt),
        });
    }

    /// Charges the streams of each tenant, and selects among the lines that may be thinned.
    fn judge(&self, batch: &Batch, effects: &mut CommitEffects) -> Result<StreamVerdicts, Refusal> {
        let streams = batch.payload.loki()?.streams();
        // Without a tenancy policy, a batch is not split by the tenant label.
        let mut tenants = BTreeMap::<Option<&str>, Vec<usize>>::new();
        for (index, stream) in streams.iter().enumerate() {
            let name = stream
                .labels
                .get(TENANT_LABEL)
                .filter(|name| !name.is_empty());
            tenants.entry(name).or_default().push(index);
        }

        let now = support::time::now();
        let mut by_stream = StreamVerdicts::new();
        for (name, indexes) in tenants {
            let tenant = name.map_or_else(|| batch.context.tenant.clone(), Tenant::sanitize);
            let own_streams = indexes.iter().map(|index| &streams[*index]);
            let tally = self.tally(own_streams.clone(), now);
            let mut memory = self.ctx.working_memory(batch);
            memory.reserve(tally.memory_size())?;
            let Some(mut charge) = self.budget.charge(&tenant, tally) else {
                continue;
            };

            if charge.has_candidates() {
                let lines = own_streams
                    .flat_map(|stream| stream.entries.iter().map(|entry| (&stream.labels, entry)));
                memory.reserve(lines.clone().count() * Candidates::LINE_BYTES)?;
                let add = |candidates: &mut Candidates, (labels, entry)| {
                    self.add_candidate(candidates, labels, entry);
                };
                if let Some(verdicts) = self.budget.select(&mut charge, lines, add, effects) {
                    let mut verdicts = verdicts.into_iter();
                    for index in &indexes {
                        let own = verdicts.by_ref().take(streams[*index].entries.len());
                        by_stream.insert(*index, own.collect());
                    }
                }
            }
            charge.keep_on_commit(effects);
        }
        Ok(by_stream)
    }

    async fn forward_thinned(
        &self,
        batch: Batch,
        verdicts: StreamVerdicts,
    ) -> Result<StagedWrites, Refusal> {
        let streams = batch.payload.loki()?.streams();
        let entries = streams.iter().flat_map(|stream| &stream.entries);
        let mut memory = self.ctx.working_memory(&batch);
        memory.reserve(entries.map(LokiEntry::memory_size).sum())?;

        let (mut kept, mut overflow) = (Vec::new(), Vec::new());
        let mut excess_lines = 0;
        for (index, stream) in streams.iter().enumerate() {
            let Some(verdicts) = verdicts.get(&index) else {
                kept.push(stream.clone());
                continue;
            };
            let (mut kept_entries, mut excess_entries) = (Vec::new(), Vec::new());
            for (entry, verdict) in stream.entries.iter().zip(verdicts) {
                match verdict {
                    Verdict::Pass => kept_entries.push(entry.clone()),
                    Verdict::Sample(rate) => {
                        kept_entries.push(with_sample_rate(&stream.labels, entry, *rate))
                    }
                    Verdict::Overflow => {
                        excess_lines += 1;
                        excess_entries.extend(self.outputs.has_overflow().then(|| entry.clone()));
                    }
                }
            }
            for (streams, entries) in [(&mut kept, kept_entries), (&mut overflow, excess_entries)] {
                if !entries.is_empty() {
                    let labels = stream.labels.clone();
                    streams.push(LokiStream { labels, entries });
                }
            }
        }

        let mut context = batch.context;
        memory.attach_all(&mut context)?;
        let (kept, overflow) = (LokiPayload::new(kept), LokiPayload::new(overflow));
        self.outputs
            .forward(context, kept.into(), Some(overflow.into()), excess_lines)
            .await
    }
}

impl Consumer for StreamBudget {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let mut effects = CommitEffects::default();
            let verdicts = self.judge(&batch, &mut effects)?;
            let mut staged = if verdicts.is_empty() {
                self.outputs.kept().consume(batch).await?
            } else {
                Box::pin(self.forward_thinned(batch, verdicts)).await?
            };
            staged.effects.merge(effects);
            Ok(staged)
        })
    }
}

/// Loki charges for the line and its structured metadata, but not for labels.
fn charged_size(entry: &LokiEntry) -> usize {
    let metadata = entry.metadata.iter();
    entry.line.len()
        + metadata
            .map(|(name, value)| name.len() + value.len())
            .sum::<usize>()
}

fn find_sample_rate(labels: &Labels, entry: &LokiEntry) -> f64 {
    let metadata = entry.metadata.iter().find(|(name, _)| name == SAMPLE_RATE);
    let value = metadata.map(|(_, value)| value.as_str());
    prior_sample_rate(value.or_else(|| labels.get(SAMPLE_RATE)))
}

fn with_sample_rate(labels: &Labels, entry: &LokiEntry, rate: u32) -> LokiEntry {
    let rate = find_sample_rate(labels, entry) * f64::from(rate);
    let mut entry = entry.clone();
    entry.metadata.retain(|(name, _)| name != SAMPLE_RATE);
    entry
        .metadata
        .push((SAMPLE_RATE.to_owned(), rate.to_string()));
    entry
}
