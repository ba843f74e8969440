//! The names of a destination's queues in the WAL.

use super::{Signal, Tenant};

/// Identifies a queue within a destination. Each combination of signal and tenant has its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct QueueKey {
    /// The signal.
    pub signal: Signal,
    /// The tenant.
    pub tenant: Tenant,
}

/// One of the queues of a signal and tenant. Usually only the first exists. The second lets
/// fresh data bypass a backlog in the first, and the roles swap for the next backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum QueueLocation {
    /// The queue that always exists.
    First,
    /// The additional queue.
    Second,
    /// A queue that was handed off or moved here, with the ID of its source queue.
    Inherited(u64),
    /// A queue for series that moved to this node in this ownership epoch, and wait for their
    /// previous owners.
    Waiting(u64),
    /// A queue for data that keeps failing, with its level, counted from 1.
    Parked(u64),
}

impl QueueLocation {
    /// The queue for data that has yet to be written to a shared log. It is an inherited queue, so a
    /// node without such a log delivers it before newer data.
    pub const OUTBOX: Self = Self::Inherited(u64::MAX);

    /// The location of the queue with this name.
    pub fn from_queue_name(name: &str) -> Self {
        Self::split(name).0
    }

    /// Splits a queue's name into its location and the rest.
    fn split(name: &str) -> (Self, &str) {
        let inherited = || {
            let (origin, rest) = name.strip_prefix(INHERITED)?.split_once('/')?;
            Some((Self::Inherited(u64::from_str_radix(origin, 16).ok()?), rest))
        };
        let parked = || {
            let (level, rest) = name.strip_prefix(PARKED)?.split_once('/')?;
            Some((Self::from_stored_level(level.parse().ok()?), rest))
        };
        let second = name.strip_prefix(SECOND).map(|rest| (Self::Second, rest));
        second
            .or_else(inherited)
            .or_else(parked)
            .unwrap_or((Self::First, name))
    }

    /// Whether another node has handed off the queue.
    pub fn is_inherited(self) -> bool {
        matches!(self, Self::Inherited(_))
    }

    /// Whether the queue holds series that wait for their previous owners.
    pub fn is_waiting(self) -> bool {
        matches!(self, Self::Waiting(_))
    }

    /// Whether the queue holds data that keeps failing.
    pub fn is_parked(self) -> bool {
        matches!(self, Self::Parked(_))
    }

    /// Whether other data passes the queue's data.
    pub fn is_bypassed(self) -> bool {
        self.is_waiting() || self.is_parked()
    }

    /// Of two queues with samples of one series, the deeper one has the older samples.
    pub fn depth(self) -> u64 {
        match self {
            Self::Parked(level) => (u64::MAX - WAITING_LEVELS).saturating_add(level),
            _ => self.stored_level(),
        }
    }

    /// The number that identifies a bypassed queue in its name and in a shared log, or 0 for any
    /// other queue.
    pub fn stored_level(self) -> u64 {
        match self {
            Self::Parked(level) => level,
            Self::Waiting(epoch) => WAITING_LEVELS.saturating_add(epoch),
            Self::First | Self::Second | Self::Inherited(_) => 0,
        }
    }

    /// The bypassed queue with this [stored level](Self::stored_level).
    pub fn from_stored_level(level: u64) -> Self {
        level
            .checked_sub(WAITING_LEVELS)
            .map_or(Self::Parked(level), Self::Waiting)
    }

    /// Returns the queue with which this one swaps roles, or itself if there is none.
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::First => Self::Second,
            Self::Second => Self::First,
            Self::Inherited(_) | Self::Waiting(_) | Self::Parked(_) => self,
        }
    }
}

/// The stored level of a waiting queue is its epoch plus this.
const WAITING_LEVELS: u64 = 1 << 32;

/// The name prefix of second queues. No component ID starts with it.
const SECOND: &str = "second-queue/";

/// The name prefix of inherited queues. No component ID starts with it.
const INHERITED: &str = "inherited-queue/";

/// The name prefix of parked and waiting queues. No component ID starts with it.
const PARKED: &str = "parked-queue/";

impl QueueKey {
    /// Returns the name of a component's queue. Signals and tenants cannot contain a slash.
    pub fn queue_name(&self, component: &str, location: QueueLocation) -> String {
        let prefix = match location {
            QueueLocation::First => String::new(),
            QueueLocation::Second => SECOND.to_owned(),
            QueueLocation::Inherited(origin) => format!("{INHERITED}{origin:016x}/"),
            QueueLocation::Waiting(_) | QueueLocation::Parked(_) => {
                format!("{PARKED}{}/", location.stored_level())
            }
        };
        let signal = self.signal.as_str();
        [
            prefix.as_str(),
            component,
            "/",
            signal,
            "/",
            self.tenant.as_str(),
        ]
        .concat()
    }

    /// Parses the name of a queue in any location into its component and key.
    pub fn parse(name: &str) -> Option<(&str, Self)> {
        let (_, name) = QueueLocation::split(name);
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

/// Precedes the number in the name of a destination's queues that were set aside.
const SET_ASIDE: &str = "~previous-";

/// The name that selects only this destination. A component's ID also selects all its endpoints.
pub fn exact_name(destination: &str) -> String {
    let separator = if destination.contains('#') { "" } else { "#" };
    format!("{destination}{separator}")
}

/// A name for the queues that a destination had under another account.
pub fn set_aside_name(destination: &str, number: usize) -> String {
    format!("{}{SET_ASIDE}{number}", exact_name(destination))
}

/// The destination whose queues were set aside under this name, if it is such a name.
pub fn set_aside_from(name: &str) -> Option<&str> {
    let (destination, number) = name.rsplit_once(SET_ASIDE)?;
    number.parse::<usize>().ok()?;
    Some(destination.strip_suffix('#').unwrap_or(destination))
}

/// The component types whose queues hold requests for a backend. Records can move between
/// destinations that match the same entry.
const EXPORTER_TYPES: [&str; 4] = [
    "loki.write.",
    "otelcol.exporter.",
    "prometheus.remote_write.",
    "pyroscope.write.",
];

/// The type of exporter that a destination's name belongs to. It also works for a component that is
/// no longer configured, and is `None` for the queue of a stateful processor.
pub fn exporter_type(destination: &str) -> Option<&'static str> {
    let name = component_of(destination).rsplit('/').next()?;
    EXPORTER_TYPES
        .into_iter()
        .find(|prefix| name.starts_with(prefix))
}

/// The name prefix of dead-letter queues.
const DEAD_LETTERS: &str = "dead-letters/";

/// Returns the name of the queue for a tenant's data that a component's backend rejected permanently.
/// No component ID starts with `@`.
pub fn dead_letters_name(component: &str, tenant: &str) -> String {
    match tenant {
        "" => format!("{DEAD_LETTERS}{component}"),
        _ => format!("{DEAD_LETTERS}@{tenant}/{component}"),
    }
}

/// Follows the tenant in the name of a queue of capped letters. It is not valid in a tenant's name.
const CAPPED: &str = "[capped]";

/// Like [`dead_letters_name`], for the letters of which only the newest are kept.
pub fn capped_letters_name(component: &str, tenant: &str) -> String {
    format!("{DEAD_LETTERS}@{tenant}{CAPPED}/{component}")
}

/// Whether this is the name of a queue of capped letters.
pub fn has_capped_letters(name: &str) -> bool {
    split_dead_letters_name(name).is_some_and(|(tenant, _)| tenant.ends_with(CAPPED))
}

/// Returns the tenant and the component of a dead-letter queue. A queue without a tenant can hold
/// letters of any tenant.
pub fn parse_dead_letters_name(name: &str) -> Option<(&str, &str)> {
    let (tenant, component) = split_dead_letters_name(name)?;
    Some((tenant.strip_suffix(CAPPED).unwrap_or(tenant), component))
}

fn split_dead_letters_name(name: &str) -> Option<(&str, &str)> {
    let name = name.strip_prefix(DEAD_LETTERS)?;
    name.strip_prefix('@')
        .map_or(Some(("", name)), |rest| rest.split_once('/'))
}

/// Returns the component of a dead-letter queue.
pub fn dead_letters_of(name: &str) -> Option<&str> {
    parse_dead_letters_name(name).map(|(_, component)| component)
}

/// The name prefix of the queues that hold the texts of revisions.
const REVISIONS: &str = "revisions:";

/// Returns the name of the queue with the texts of a component's revisions.
pub(crate) fn revisions_name(component: &str) -> String {
    format!("{REVISIONS}{component}")
}

/// Whether a queue holds the texts of revisions.
pub(crate) fn is_revisions_name(name: &str) -> bool {
    name.starts_with(REVISIONS)
}

/// The name prefix of journals.
const JOURNAL: &str = "journal/";

impl QueueKey {
    /// Returns the name of the queue in which a component records its decisions about one of its
    /// own queues.
    pub fn journal_name(&self, component: &str) -> String {
        format!("{JOURNAL}{component}:{}", self.tenant)
    }

    /// Returns the tenant's name if `name` is that of a journal of `component`.
    pub fn journal_tenant<'a>(name: &'a str, component: &str) -> Option<&'a str> {
        name.strip_prefix(JOURNAL)?
            .strip_prefix(component)?
            .strip_prefix(':')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_names_round_trip() {
        for tenant in ["", "team-a"] {
            let key = QueueKey {
                signal: Signal::Logs,
                tenant: Tenant::new(tenant).unwrap(),
            };
            let component = "module.x/otelcol.exporter.otlp.y";
            let name = key.queue_name(component, QueueLocation::First);
            let second = key.queue_name(component, QueueLocation::First.other());
            assert_ne!(name, second);
            for name in [name, second] {
                let parsed = QueueKey::parse(&name).unwrap();
                assert_eq!(parsed, (component, key.clone()));
            }
        }
        assert!(QueueKey::parse("nothing").is_none());
    }

    #[test]
    fn bypassed_queues_keep_their_stored_names() {
        let key = QueueKey {
            signal: Signal::Metrics,
            tenant: Tenant::default(),
        };
        for (location, name) in [
            (QueueLocation::Parked(2), "parked-queue/2/x/metrics/"),
            (
                QueueLocation::Waiting(7),
                "parked-queue/4294967303/x/metrics/",
            ),
        ] {
            assert_eq!(key.queue_name("x", location), name);
            assert_eq!(QueueLocation::from_queue_name(name), location);
        }
    }

    #[test]
    fn dead_letters_and_journals_are_not_delivery_queues() {
        for component in [
            "otelcol.exporter.otlp.y",
            "module.x/otelcol.exporter.otlp.y",
        ] {
            for tenant in ["", "logs"] {
                let name = dead_letters_name(component, tenant);
                assert_eq!(parse_dead_letters_name(&name), Some((tenant, component)));
                let capped = capped_letters_name(component, tenant);
                assert_eq!(parse_dead_letters_name(&capped), Some((tenant, component)));
                assert!(has_capped_letters(&capped) && !has_capped_letters(&name));
                assert!(Tenant::new(&format!("{tenant}{CAPPED}")).is_err());
                assert!(QueueKey::parse(&name).is_none(), "{name}");
            }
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
