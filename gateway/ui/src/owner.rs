//! Looks up the cluster members that own a trace or hold a tenant's data.

use std::time::SystemTime;

use maud::{Markup, html};

use crate::{DisplayState, PageContext, frame::nothing, units};

/// An owner lookup and its result.
#[derive(Clone, Debug, Default)]
pub struct OwnerQuery {
    /// The search text.
    pub query: String,
    /// The trace's owner, if the query is a trace ID.
    pub trace: Option<TraceOwner>,
    /// The members that have data of the tenant with this name.
    pub holders: Vec<TenantDataNode>,
    /// Members that did not respond.
    pub silent: Vec<String>,
}

/// The current and previous owner of a trace.
#[derive(Clone, Debug, Default)]
pub struct TraceOwner {
    /// The current owner, or `None` if no member is active.
    pub now: Option<String>,
    /// The owner before the last membership change, and the time of that change.
    pub before: Option<(String, SystemTime)>,
}

/// A member that has data of a tenant.
#[derive(Clone, Debug, Default)]
pub struct TenantDataNode {
    /// The node name.
    pub node: String,
    /// Items accepted.
    pub taken: u64,
    /// Items queued for destinations.
    pub queued: u64,
    /// The stored size of the queued items, in bytes.
    pub bytes: u64,
}

impl OwnerQuery {
    /// Renders the search field and the result.
    pub(crate) fn draw(&self, frame: &PageContext) -> Markup {
        html! {
            h2 #owner { "Find an owner" }
            form.search.wide role="search" action="#owner" {
                input type="search" name="q" value=(self.query) placeholder="4bf92f3577b34da6a3ce929d0e0e4736, team-a"
                    aria-label="A trace ID or a tenant";
                button { "Find" }
            }
            @if self.query.is_empty() {
                p.note {
                    "Enter a trace ID or a tenant. "
                    a href=(frame.link("/missing")) { "Why missing?" } " shows which node scrapes a target."
                }
            } @else {
                @if let Some(owned) = &self.trace { (owned.draw(frame)) }
                @if !self.holders.is_empty() { (self.tenant()) }
                @if self.trace.is_none() && self.holders.is_empty() {
                    (nothing("This is not a trace ID (32 hexadecimal digits), and no node has \
                         accepted data for a tenant with this name."))
                }
                @if !self.silent.is_empty() { p.note { "No response from " (self.silent.join(", ")) "." } }
            }
        }
    }

    fn tenant(&self) -> Markup {
        html! {
            p.note {
                "Data is distributed by trace, resource or service rather than by tenant, so \
                 several nodes can hold data of "
                (self.query) "."
            }
            div.scroll {
                table #holders {
                    thead { tr { th { "Node" } th.number { "Accepted" } th.number { "Queued" } th.number { "Size" } } }
                    tbody {
                        @for holder in &self.holders {
                            tr {
                                td.id { (holder.node) }
                                td.number title=(units::whole(holder.taken)) { (units::short(holder.taken as f64)) }
                                td.number title=(units::whole(holder.queued)) { (units::short(holder.queued as f64)) }
                                td.number { (units::bytes(holder.bytes)) }
                            }
                        }
                    }
                }
            }
        }
    }
}

impl TraceOwner {
    pub(crate) fn draw(&self, frame: &PageContext) -> Markup {
        html! {
            p #trace {
                @match &self.now {
                    Some(now) => { (DisplayState::Good.mark()) " " b { (now) } " owns this trace" },
                    None => { (DisplayState::Waiting.mark()) " This trace has no owner: no member is active" },
                }
                @match &self.before {
                    Some((before, _)) if Some(before) == self.now.as_ref() => ", as it did before the last membership change.",
                    Some((before, until)) => {
                        "; until the members changed " (frame.ago(*until)) " ago, " b { (before) } " did."
                    },
                    None => ".",
                }
            }
            p.note { "This applies to tail sampling, and to receivers that route by trace ID, which \
                 is the default." }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_current_and_previous_owner() {
        let frame = crate::frame::tests::frame();
        let draw = |now: &str, before: Option<&str>| {
            let owned = TraceOwner {
                now: Some(now.to_owned()),
                before: before.map(|before| (before.to_owned(), SystemTime::UNIX_EPOCH)),
            };
            owned.draw(&frame).into_string()
        };
        assert!(draw("a", None).contains("<b>a</b> owns this trace."));
        assert!(draw("a", Some("a")).contains("as it did before"));
        assert!(draw("a", Some("b<i>")).contains("<b>b&lt;i&gt;</b> did."));
        let unknown = OwnerQuery {
            query: "x".into(),
            silent: vec!["c".into()],
            ..OwnerQuery::default()
        };
        let page = unknown.draw(&frame).into_string();
        assert!(
            page.contains("not a trace ID") && page.contains("No response from c"),
            "{page}"
        );
    }
}
