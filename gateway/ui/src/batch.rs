//! Renders one batch of log lines, samples, traces or profiles for the live view.
//!
//! A batch is an HTML fragment. The script inserts it into the list and filters its elements of
//! class `item`.

use std::time::SystemTime;

use maud::{Markup, html};

use crate::{flame, missing::Labels, trace, units, value::labels};

/// A batch that passed through a component.
#[derive(Clone, Debug)]
pub struct BatchView {
    /// When it was observed.
    pub at: SystemTime,
    /// The tenant, which may be empty.
    pub tenant: String,
    /// `logs`, `metrics`, `profiles` or `traces`.
    pub signal: String,
    /// The number of log records, samples, profiles or spans that match the filter.
    pub items: u64,
    /// Their number before filtering.
    pub total_items: u64,
    /// The first matching items.
    pub content: BatchContent,
}

/// The items of a batch.
#[derive(Clone, Debug)]
pub enum BatchContent {
    /// Log lines.
    Lines(Vec<LogLine>),
    /// Samples.
    Samples(Vec<SampleView>),
    /// Spans of any number of traces.
    Spans(Vec<SpanView>),
    /// Profiles.
    Profiles(Vec<ProfileView>),
    /// The reason why the content cannot be shown.
    Hidden(String),
}

/// A log line.
#[derive(Clone, Debug, Default)]
pub struct LogLine {
    /// The timestamp in Unix nanoseconds.
    pub time: u64,
    /// The severity, such as `ERROR`. It may be empty.
    pub severity: String,
    /// The line.
    pub text: String,
    /// Its labels, or its attributes and those of its resource.
    pub labels: Labels,
}

/// A metric sample.
#[derive(Clone, Debug, Default)]
pub struct SampleView {
    /// The timestamp in Unix nanoseconds.
    pub time: u64,
    /// The metric name.
    pub name: String,
    /// The value, or a summary of a histogram.
    pub value: String,
    /// Its labels.
    pub labels: Labels,
}

/// A span of a trace.
#[derive(Clone, Debug, Default)]
pub struct SpanView {
    /// The trace ID.
    pub trace: String,
    /// The span ID.
    pub id: String,
    /// The parent span's ID, or empty for a root span.
    pub parent: String,
    /// The span name.
    pub name: String,
    /// The service name.
    pub service: String,
    /// The start time in Unix nanoseconds.
    pub start: u64,
    /// The end time in Unix nanoseconds.
    pub end: u64,
    /// Whether the span has an error status.
    pub is_error: bool,
    /// Its attributes and those of its resource.
    pub labels: Labels,
}

/// A profile.
#[derive(Clone, Debug, Default)]
pub struct ProfileView {
    /// Its labels.
    pub labels: Labels,
    /// The sample type, such as `cpu`. It is empty if the format is not decoded.
    pub kind: String,
    /// `nanoseconds`, `bytes`, `count`.
    pub unit: String,
    /// Its size in bytes.
    pub size: u64,
    /// The call tree, under an unnamed root.
    pub whole: CallNode,
}

/// A node in a profile's call tree.
#[derive(Clone, Debug, Default)]
pub struct CallNode {
    /// Its name; may be empty.
    pub name: String,
    /// The total value, including callees.
    pub value: u64,
    /// The callees.
    pub calls: Vec<Self>,
}

impl BatchView {
    /// Renders the batch as a list item.
    pub fn render(&self) -> String {
        let shown = match &self.content {
            BatchContent::Lines(lines) => lines.len(),
            BatchContent::Samples(samples) => samples.len(),
            BatchContent::Spans(spans) => spans.len(),
            BatchContent::Profiles(profiles) => profiles.len(),
            BatchContent::Hidden(_) => 0,
        } as u64;
        let batch = html! {
            li data-tenant=(self.tenant) {
                p.note {
                    (units::clock(self.at)) " · " (units::items(self.items, &self.signal))
                    @if !self.tenant.is_empty() { " of " (self.tenant) }
                    @if self.items < self.total_items { ", filtered from " (units::whole(self.total_items)) }
                    @if shown > 0 && shown < self.items { ", showing the first " (units::whole(shown)) }
                }
                @match &self.content {
                    BatchContent::Lines(lines) => @for line in lines { (line.draw()) },
                    BatchContent::Samples(samples) => @for sample in samples { (sample.draw()) },
                    BatchContent::Spans(spans) => (trace::draw(spans)),
                    BatchContent::Profiles(profiles) => @for profile in profiles { (flame::draw(profile)) },
                    BatchContent::Hidden(why) => p.item { (why) },
                }
            }
        };
        batch.into_string()
    }
}

impl LogLine {
    fn draw(&self) -> Markup {
        html! {
            div.item {
                p.line {
                    time { (units::clock(units::at(self.time))) } " "
                    @if !self.severity.is_empty() { b { (self.severity) } " " }
                    (self.text)
                }
                (labels(&self.labels))
            }
        }
    }
}

impl SampleView {
    fn draw(&self) -> Markup {
        html! {
            div.item.sample {
                div { b { (self.name) } " " (labels(&self.labels)) }
                span title=(units::moment(units::at(self.time))) { (self.value) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_and_labels_are_escaped() {
        let line = LogLine {
            time: 1_500_000_000,
            severity: "ERROR".into(),
            text: "</li><script>alert(1)</script>".into(),
            labels: vec![("app".into(), "<b>".into())],
        };
        let batch = BatchView {
            at: SystemTime::UNIX_EPOCH,
            tenant: "\"a".into(),
            signal: "logs".into(),
            items: 3,
            total_items: 9,
            content: BatchContent::Lines(vec![line]),
        };
        let item = batch.render();
        for expected in [
            "&lt;/li&gt;&lt;script&gt;alert(1)",
            "app=&lt;b&gt;",
            "data-tenant=\"&quot;a\"",
            "3 log records",
            "filtered from 9",
            "the first 1",
            "00:00:01.500",
        ] {
            assert!(item.contains(expected), "{expected}: {item}");
        }
    }
}
