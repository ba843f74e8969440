//! How a destination's queues are named in the log.

use super::{Signal, Tenant};

/// Whose records a queue holds, beside its destination: each signal of each tenant has its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct QueueKey {
    /// The signal.
    pub signal: Signal,
    /// The tenant.
    pub tenant: Tenant,
}

/// Which of the two queues of a signal and a tenant: usually there is only the first; the second lets
/// fresh data pass a backlog in the first, and the other way round the next time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum QueuePlace {
    /// The one that always exists.
    First,
    /// The one beside it.
    Second,
}

impl QueuePlace {
    /// The other one.
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::First => Self::Second,
            Self::Second => Self::First,
        }
    }
}

/// What the names of second queues begin with; no component's name has such a beginning.
const SECOND: &str = "second-queue/";

impl QueueKey {
    /// The name of a component's queue. Neither a signal nor a tenant can have a slash.
    pub fn queue_name(&self, component: &str, place: QueuePlace) -> String {
        let prefix = match place {
            QueuePlace::First => "",
            QueuePlace::Second => SECOND,
        };
        format!(
            "{prefix}{component}/{}/{}",
            self.signal.as_str(),
            self.tenant
        )
    }

    /// The component and the key in a queue's name, whichever of the two it is.
    pub fn parse(name: &str) -> Option<(&str, Self)> {
        let name = name.strip_prefix(SECOND).unwrap_or(name);
        let (rest, tenant) = name.rsplit_once('/')?;
        let (component, signal) = rest.rsplit_once('/')?;
        let tenant = Tenant::new(tenant).ok()?;
        Some((
            component,
            Self {
                signal: signal.parse().ok()?,
                tenant,
            },
        ))
    }
}

/// The component ID in a destination's name, without the endpoint.
pub fn component_of(destination: &str) -> &str {
    destination
        .split_once('#')
        .map_or(destination, |(component, _)| component)
}

/// What the names of queues for dead letters begin with.
const DEAD_LETTERS: &str = "dead-letters/";

/// The name of the queue that holds what a component's backend refused for good.
pub fn dead_letters_name(component: &str) -> String {
    format!("{DEAD_LETTERS}{component}")
}

/// The component whose dead letters a queue of this name holds.
pub fn dead_letters_of(name: &str) -> Option<&str> {
    name.strip_prefix(DEAD_LETTERS)
}

/// What the names of journals begin with.
const JOURNAL: &str = "journal/";

impl QueueKey {
    /// The name of the queue in which a component notes what it has decided about a queue of its own.
    pub fn journal_name(&self, component: &str) -> String {
        format!("{JOURNAL}{component}:{}", self.tenant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_name_says_whose_it_is() {
        for tenant in ["", "team-a"] {
            let key = QueueKey {
                signal: Signal::Logs,
                tenant: Tenant::new(tenant).unwrap(),
            };
            let component = "module.x/otelcol.exporter.otlp.y";
            let name = key.queue_name(component, QueuePlace::First);
            let second = key.queue_name(component, QueuePlace::First.other());
            assert_ne!(name, second);
            for name in [name, second] {
                let parsed = QueueKey::parse(&name).unwrap();
                assert_eq!(parsed, (component, key.clone()));
            }
        }
        assert!(QueueKey::parse("nothing").is_none());
    }

    #[test]
    fn dead_letters_and_journals_are_no_queues_for_delivery() {
        for component in [
            "otelcol.exporter.otlp.y",
            "module.x/otelcol.exporter.otlp.y",
        ] {
            let name = dead_letters_name(component);
            assert_eq!(dead_letters_of(&name), Some(component));
            assert!(QueueKey::parse(&name).is_none(), "{name}");
            let key = QueueKey {
                signal: Signal::Traces,
                tenant: Tenant::new("a").unwrap(),
            };
            let journal = key.journal_name(component);
            assert!(QueueKey::parse(&journal).is_none(), "{journal}");
        }
        assert_eq!(dead_letters_of("otelcol.exporter.otlp.y/logs/a"), None);
    }
}
