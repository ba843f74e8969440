//! The node's list of problems, which the status commands, the web UI and the fleet all read.

use std::{fmt, sync::OnceLock, time::SystemTime};

use futures::future::BoxFuture;

use crate::telemetry::redact;

/// How urgent a problem is, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemSeverity {
    /// It can explain missing data, but can be intended. The node is healthy.
    Warning,
    /// A component has not reported its health yet.
    Starting,
    /// An operator has paused delivery.
    Paused,
    /// Data is delayed, and the problem can end without an operator.
    Retrying,
    /// An operator must act.
    Unhealthy,
}

/// The kind of a problem. Each variant describes its [`ProblemId::subject`], if it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProblemKind {
    /// Data was dropped in the last hour. The subject is the signal and the reason.
    DataLoss,
    /// The local configuration failed to load, or is empty. The subject is `load` or `empty`.
    Configuration,
    /// The WAL refuses writes or is corrupt, or with the subject `space`, has little capacity.
    Wal,
    /// A fault of the cluster. The subject is the condition, and the member if it concerns one.
    Cluster,
    /// A certificate has expired or should have been renewed. The subject is its role, file and name.
    Certificate,
    /// The component is unhealthy.
    ComponentFailed,
    /// The component has not reported its health yet.
    ComponentStarting,
    /// No component reads a queue. The subject is the destination.
    NoConsumer,
    /// A queue of the component is backing off. The subject is the endpoint, if it has several.
    DestinationFailing,
    /// A queue holds old data and is not catching up. The subject is the signal.
    QueueBehind,
    /// A queue is falling behind only because of its own limit. The subject is the signal.
    QueueAtLimit,
    /// A failing destination will stop a healthy one when its queue is full. The subject is the
    /// destination and the signal.
    SharedBackpressure,
    /// An operator has paused delivery. The subject is the destination.
    Paused,
    /// Requests were refused in the last minute. The subject is the signal, reason and tenant.
    Refusing,
    /// The destination keeps failing on some data. The subject is the signal and the tenant.
    Parked,
    /// Rejected data is stored as dead letters.
    DeadLetters,
    /// A log budget thins a service, or would in observe mode. The subject is the tenant and the service.
    Thinning,
    /// Some of the component's targets cannot be scraped.
    TargetDown,
    /// A part of a healthy component has failed. The subject is the path or address.
    TargetFailed,
    /// Input was recently rejected or not parsed. The subject is the step or reason.
    BadInput,
    /// There is nothing to read. The subject is the pattern or path.
    NoMatch,
    /// The component is not part of a pipeline, or has dropped all its input.
    DeadEnd,
}

/// Identifies a problem for as long as it lasts, also across reloads. It contains no count, time or
/// error message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProblemId {
    /// The kind of problem.
    pub kind: ProblemKind,
    /// The component ID, or `None` for the node or the cluster.
    pub component: Option<String>,
    /// Distinguishes the problems of one kind and component. It is not redacted.
    pub subject: String,
}

impl ProblemId {
    /// Begins the subject of a [`ProblemKind::BadInput`] about a field that a parser would extract,
    /// but that no line has had. The field may only be rare.
    pub const ABSENT_FIELD: &str = "absent field";
}

/// A problem of the node, its cluster or a component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeProblem {
    /// The identity.
    pub id: ProblemId,
    /// The severity.
    pub severity: ProblemSeverity,
    /// A redacted description, without the component ID.
    pub message: String,
    /// When it started, if known.
    pub since: Option<SystemTime>,
}

impl NodeProblem {
    /// Creates a problem of the whole node, and redacts the message.
    pub fn new(kind: ProblemKind, severity: ProblemSeverity, message: &str) -> Self {
        Self {
            id: ProblemId {
                kind,
                component: None,
                subject: String::new(),
            },
            severity,
            message: redact::text(message).into_owned(),
            since: None,
        }
    }

    /// Sets the component ID.
    #[must_use]
    pub fn with_component(mut self, component: &str) -> Self {
        self.id.component = Some(component.to_owned());
        self
    }

    /// Sets [`ProblemId::subject`].
    #[must_use]
    pub fn with_subject(mut self, subject: impl Into<String>) -> Self {
        self.id.subject = subject.into();
        self
    }

    /// Sets the start time.
    #[must_use]
    pub fn with_since(mut self, since: Option<SystemTime>) -> Self {
        self.since = since;
        self
    }
}

impl fmt::Display for NodeProblem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(component) = &self.id.component {
            write!(formatter, "{component}: ")?;
        }
        formatter.write_str(&self.message)
    }
}

type ListProblems = Box<dyn Fn() -> BoxFuture<'static, Vec<NodeProblem>> + Send + Sync>;

/// Gives components the list that the gateway computes.
#[derive(Default)]
pub struct ProblemProbe(OnceLock<ListProblems>);

impl ProblemProbe {
    /// Installs the function that computes the list. Only the first call has an effect.
    pub fn install(
        &self,
        list: impl Fn() -> BoxFuture<'static, Vec<NodeProblem>> + Send + Sync + 'static,
    ) {
        self.0.get_or_init(|| Box::new(list));
    }

    /// The current problems, worst first. It waits for a reload in progress, so a component must
    /// stop waiting when it is cancelled.
    pub async fn list(&self) -> Vec<NodeProblem> {
        match self.0.get() {
            Some(list) => list().await,
            None => Vec::new(),
        }
    }
}

impl fmt::Debug for ProblemProbe {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ProblemProbe")
    }
}
