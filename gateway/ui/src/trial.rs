//! The "Try a change" page: an editor for a component's block, and the effect of the edit on sample
//! data.

use std::collections::HashMap;

use maud::{Markup, html};

use crate::{
    PageContext,
    frame::{NavigationTab, inline_code, nothing},
    pipeline::trail,
};

/// The help text for the input field.
const WRITTEN: &str = "Enter one item per line: a log line, a sample, an OTLP request in JSON, or a profile's \
     labels.";

/// The data for the "Try a change" page.
#[derive(Clone, Debug, Default)]
pub struct TrialPage {
    /// The component's id.
    pub component: String,
    /// The enclosing module's ID, or empty at the top level.
    pub module: String,
    /// The edited block.
    pub block: String,
    /// The input, with one item per line as in `corten test`.
    pub input: String,
    /// The input's tenant, which may be empty.
    pub tenant: String,
    /// Whether live debugging is enabled, so that real data can be captured.
    pub is_allowed: bool,
    /// The diagnostics for the block.
    pub faults: Vec<BlockDiagnostic>,
    /// The reason why the dry run failed, or empty.
    pub failure: String,
    /// The result of the dry run, once it has run.
    pub outcome: Option<TrialOutput>,
}

/// A diagnostic for the edited block.
#[derive(Clone, Debug, Default)]
pub struct BlockDiagnostic {
    /// Its line.
    pub line: u32,
    /// Whether it is an error rather than a warning.
    pub is_error: bool,
    /// The description.
    pub message: String,
}

/// The component's output before and after the change.
#[derive(Clone, Debug)]
pub struct TrialOutput {
    /// The output of the running configuration, or an error.
    pub before: Result<Vec<String>, String>,
    /// The output of the edited block, or an error.
    pub after: Result<Vec<String>, String>,
}

impl TrialPage {
    /// Renders the page.
    pub fn render(&self, frame: &PageContext) -> String {
        let rows = self.block.lines().count().clamp(8, 30);
        let content = html! {
            p.trail { (trail(frame, &self.module)) }
            h1 { "Try a change: " a href=(frame.component(&self.component)) { (self.component) } }
            p.note { "Nothing is saved, and nothing is sent. When the output is correct, copy the text into your configuration." }
            form.trial #trial method="post" action={ (frame.trial(&self.component)) "#outcome" } {
                label for="block" { "Configuration" }
                div.edited {
                    textarea.code #block name="block" rows=(rows) spellcheck="false" autocomplete="off" autocapitalize="off"
                        data-offers=(frame.offers(&self.component)) {
                        "\n" (self.block)
                    }
                }
                @if self.block.contains("(secret)") {
                    p.note { code { "(secret)" } " outside quotes marks a hidden value. A copy fails to load until you replace it." }
                }
                div #faults role="status" { (self.faults()) }
                label for="input" { "Input" }
                textarea.code #input name="input" rows="6" spellcheck="false" autocomplete="off" autocapitalize="off" {
                    "\n" (self.input)
                }
                (self.source())
                input type="hidden" name="tenant" value=(self.tenant);
                div.actions {
                    button type="submit" { "Run" }
                    @if self.is_allowed { button type="submit" name="capture" value="1" { "Wait for the next data" } }
                    button type="button" name="copy" hidden { "Copy the configuration" }
                }
            }
            @if !self.failure.is_empty() { p.error role="alert" { (inline_code(&self.failure)) } }
            @if let Some(outcome) = &self.outcome { (outcome.draw()) }
        };
        frame.form_page(
            NavigationTab::Pipeline,
            &format!("Try {}", self.component),
            &content,
        )
    }

    fn faults(&self) -> Markup {
        html! {
            ul {
                @for fault in &self.faults {
                    li.fault.error[fault.is_error] { "Line " (fault.line) ": " (inline_code(&fault.message)) }
                }
            }
        }
    }

    /// Renders the note on where the input comes from.
    fn source(&self) -> Markup {
        html! {
            p.note {
                @if !self.is_allowed {
                    (WRITTEN) " With livedebugging enabled, the input is captured from real traffic."
                } @else if self.input.is_empty() {
                    "This component received no data just now. Wait up to a minute for the next data, or type some. " (WRITTEN)
                } @else {
                    "One item per line. Waiting for the next data replaces them, and keeps your edit."
                }
            }
        }
    }
}

impl TrialOutput {
    fn draw(&self) -> Markup {
        let none = Vec::new();
        let items = |side: &Result<Vec<String>, String>| side.as_ref().unwrap_or(&none).clone();
        let before = items(&self.before);
        let after = items(&self.after);
        html! {
            div.sides #outcome {
                (render_side("Before", &self.before, &find_unmatched(&before, &after), "gone"))
                (render_side("After", &self.after, &find_unmatched(&after, &before), "new"))
            }
        }
    }
}

/// Returns, for each item, whether it is missing from the other side.
fn find_unmatched(own: &[String], other: &[String]) -> Vec<bool> {
    let mut left: HashMap<&str, usize> = HashMap::new();
    for item in other {
        *left.entry(item).or_default() += 1;
    }
    let is_alone = |item: &String| match left.get_mut(item.as_str()) {
        Some(count) if *count > 0 => {
            *count -= 1;
            false
        }
        _ => true,
    };
    own.iter().map(is_alone).collect()
}

fn render_side(
    title: &str,
    outcome: &Result<Vec<String>, String>,
    alone: &[bool],
    class: &str,
) -> Markup {
    html! {
        section {
            h2 { (title) @if let Ok(items) = outcome { " " small { (items.len()) } } }
            @match outcome {
                Err(why) => p.error { (inline_code(why)) },
                Ok(items) if items.is_empty() => (nothing("No output.")),
                Ok(items) => ul.items {
                    @for (item, is_alone) in items.iter().zip(alone) {
                        li.(if *is_alone { class } else { "same" }) {
                            @if *is_alone { span.hidden { (class) ": " } }
                            (item)
                        }
                    }
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn differences_are_highlighted() {
        let items = |items: &[&str]| Ok(items.iter().map(|item| (*item).to_owned()).collect());
        let trial = TrialPage {
            component: "loki.process.a".into(),
            block: "</textarea><script>".into(),
            faults: vec![BlockDiagnostic {
                line: 3,
                is_error: true,
                message: "<b>".into(),
            }],
            outcome: Some(TrialOutput {
                before: items(&["a", "a", "b"]),
                after: items(&["a", "<c>"]),
            }),
            ..TrialPage::default()
        };
        let page = trial.render(&frame());
        for expected in [
            "&lt;/textarea&gt;&lt;script&gt;",
            "Line 3: &lt;b&gt;",
            r#"<li class="same">a</li><li class="gone"><span class="hidden">gone: </span>a</li>"#,
            r#"<li class="new"><span class="hidden">new: </span>&lt;c&gt;</li>"#,
            r#"action="/ui/try/loki.process.a#outcome""#,
        ] {
            assert!(page.contains(expected), "{expected}: {page}");
        }
    }
}
