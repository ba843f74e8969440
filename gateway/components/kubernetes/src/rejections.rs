//! Reports rejected custom resources as Kubernetes events, which `kubectl describe` shows.
//!
//! An event's name is derived from its content, so each problem is a single event with a repeat
//! count, whichever node reports it. Events expire after an hour, so persistent problems are
//! reported again before that.

use std::{collections::HashMap, time::Duration};

use jiff::Timestamp;
use k8s_openapi::{
    api::{
        authorization::v1::{
            ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec,
        },
        core::v1::ObjectReference,
        events::v1::Event,
    },
    apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta},
};
use kube::{
    Api, Client, Resource,
    api::{Patch, PatchParams, PostParams},
};
use serde_json::json;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, timeout},
};
use xxhash_rust::xxh64::xxh64;

use super::{client::explain, labels::text, watch::join};

/// The event's reporting controller.
const CONTROLLER: &str = "corten";

/// The event reason, as in the Prometheus Operator.
const REASON: &str = "InvalidConfiguration";

/// Interval between repeats of an event. Clusters delete events after an hour.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30 * 60);

/// Delay before retrying after a server error.
const RETRY: Duration = Duration::from_secs(10);

/// The API server's limit on an event note, in bytes.
const NOTE_MAX: usize = 1024;

/// Characters of the resource name kept in the event name, which ends with a hash and is limited to
/// 253.
const NAME_MAX: usize = 200;

/// The status returned when the event already exists.
const CONFLICT: u16 = 409;

/// A rejected resource.
#[derive(Clone, Debug, PartialEq)]
pub struct RejectedResource {
    /// The resource.
    pub resource: ObjectReference,
    /// The event action, as in the Prometheus Operator.
    pub action: &'static str,
    /// The reason for the rejection.
    pub why: String,
}

impl RejectedResource {
    pub fn new<K: Resource<DynamicType = ()>>(
        resource: &K,
        action: &'static str,
        why: &str,
    ) -> Self {
        Self {
            resource: resource.object_ref(&()),
            action,
            why: why.to_owned(),
        }
    }

    /// The resource's namespace and name.
    pub fn resource_path(&self) -> String {
        join(self.namespace(), text(&self.resource.name))
    }

    fn namespace(&self) -> &str {
        text(&self.resource.namespace)
    }

    fn event(&self) -> Event {
        let path = self.resource_path();
        let why = &self.why;
        let mut note = format!("{path:?} was rejected due to invalid configuration: {why}");
        note.truncate(note.floor_char_boundary(NOTE_MAX));
        let host = hostname::get().unwrap_or_default();
        Event {
            metadata: ObjectMeta {
                name: Some(self.name()),
                namespace: self.resource.namespace.clone(),
                ..ObjectMeta::default()
            },
            action: Some(self.action.to_owned()),
            event_time: Some(MicroTime(Timestamp::now())),
            note: Some(note),
            reason: Some(REASON.to_owned()),
            regarding: Some(self.resource.clone()),
            reporting_controller: Some(CONTROLLER.to_owned()),
            reporting_instance: Some(host.to_string_lossy().into_owned()),
            type_: Some("Warning".to_owned()),
            ..Event::default()
        }
    }

    /// The event name, which is stable across nodes and restarts.
    fn name(&self) -> String {
        let name: String = text(&self.resource.name).chars().take(NAME_MAX).collect();
        let written_event = [text(&self.resource.uid), self.action, &self.why].join("\0");
        // A name segment must not end with a dot or a dash.
        let name = name.trim_end_matches(['.', '-']);
        format!("{name}.{:016x}", xxh64(written_event.as_bytes(), 0))
    }
}

/// Reports rejections in the background until it is dropped.
pub struct RejectionReporter {
    written_event: watch::Sender<Vec<RejectedResource>>,
    _task: JoinSet<()>,
}

impl RejectionReporter {
    /// `component` is the component ID used in log messages.
    pub fn new(client: &Client, component: &str) -> Self {
        let (written_event, all) = watch::channel(Vec::new());
        let writer = EventWriter {
            client: client.clone(),
            component: component.to_owned(),
            written: HashMap::new(),
            has_logged_failure: false,
        };
        let mut task = JoinSet::new();
        task.spawn(writer.follow(all));
        Self {
            written_event,
            _task: task,
        }
    }

    /// Replaces the set of rejected resources.
    pub fn replace_all(&self, all: Vec<RejectedResource>) {
        self.written_event.send_if_modified(|last| {
            let has_changed = *last != all;
            *last = all;
            has_changed
        });
    }
}

/// Writes events.
struct EventWriter {
    client: Client,
    component: String,
    /// When each event was last written, by name.
    written: HashMap<String, Instant>,
    /// Whether the failure to write events has been logged.
    has_logged_failure: bool,
}

impl EventWriter {
    async fn follow(mut self, mut all: watch::Receiver<Vec<RejectedResource>>) {
        loop {
            let refusals = all.borrow_and_update().clone();
            let pause = match self.write(&refusals).await {
                Ok(()) => REPEAT_INTERVAL,
                Err(why) => {
                    self.log_failure(&why);
                    RETRY
                }
            };
            if let Ok(Err(_)) = timeout(pause, all.changed()).await {
                return;
            }
        }
    }

    /// Writes the events that were not written recently.
    async fn write(&mut self, refusals: &[RejectedResource]) -> Result<(), String> {
        self.written.retain(|_, at| at.elapsed() < REPEAT_INTERVAL);
        let mut may_write = HashMap::new();
        for refusal in refusals {
            let name = refusal.name();
            if self.written.contains_key(&name) {
                continue;
            }

            let namespace = refusal.namespace();
            let allowed = match may_write.get(namespace) {
                Some(allowed) => *allowed,
                None => {
                    let allowed = self.may_write(namespace).await?;
                    may_write.insert(namespace.to_owned(), allowed);
                    allowed
                }
            };

            if allowed {
                match self.write_event(refusal).await {
                    // For example, the namespace is terminating.
                    Err(kube::Error::Api(status)) if is_final(status.code) => {
                        self.log_failure(&status.message);
                    }
                    written_event => written_event.map_err(|error| explain(&error))?,
                }
            } else {
                self.log_failure("the service account is not allowed to create and patch events");
            }
            self.written.insert(name, Instant::now());
        }
        Ok(())
    }

    /// Checks for permission first, so that denied requests do not show up in the cluster's audit
    /// log.
    async fn may_write(&self, namespace: &str) -> Result<bool, String> {
        let reviews: Api<SelfSubjectAccessReview> = Api::all(self.client.clone());
        for verb in ["create", "patch"] {
            let attributes = ResourceAttributes {
                group: Some("events.k8s.io".to_owned()),
                namespace: Some(namespace.to_owned()),
                resource: Some("events".to_owned()),
                verb: Some(verb.to_owned()),
                ..ResourceAttributes::default()
            };
            let review = SelfSubjectAccessReview {
                spec: SelfSubjectAccessReviewSpec {
                    resource_attributes: Some(attributes),
                    ..SelfSubjectAccessReviewSpec::default()
                },
                ..SelfSubjectAccessReview::default()
            };
            let review = match reviews.create(&PostParams::default(), &review).await {
                Ok(review) => review,
                // An account that cannot run the access review cannot write events either.
                Err(kube::Error::Api(status)) if is_final(status.code) => return Ok(false),
                Err(error) => return Err(explain(&error)),
            };
            if !review.status.is_some_and(|status| status.allowed) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn write_event(&self, refusal: &RejectedResource) -> Result<(), kube::Error> {
        let events: Api<Event> = Api::namespaced(self.client.clone(), refusal.namespace());
        let event = refusal.event();
        match events.create(&PostParams::default(), &event).await {
            Err(kube::Error::Api(status)) if status.code == CONFLICT => {}
            written => return written.map(drop),
        }
        let name = refusal.name();
        let parameters = PatchParams::default();
        // An empty patch returns the event without needing the `get` permission.
        let nothing = Patch::Merge(json!({}));
        let known = events.patch(&name, &parameters, &nothing).await?;
        let count = known.series.map_or(2, |series| series.count + 1);
        let series = json!({ "count": count, "lastObservedTime": MicroTime(Timestamp::now()) });
        let again = Patch::Merge(json!({ "series": series }));
        events.patch(&name, &parameters, &again).await.map(drop)
    }

    /// Logs only once, since rejections are also logged and shown in the component's health.
    fn log_failure(&mut self, why: &str) {
        if !std::mem::replace(&mut self.has_logged_failure, true) {
            tracing::info!(
                component = %self.component,
                "failed to write events for rejected resources: {why}"
            );
        }
    }
}

/// Whether a retry would fail in the same way.
fn is_final(code: u16) -> bool {
    (400..500).contains(&code)
}

#[cfg(test)]
mod tests {
    use std::{
        collections::{BTreeMap, btree_map::Entry},
        convert::Infallible,
        sync::Arc,
    };

    use http::{Method, Request, Response};
    use kube::client::Body;
    use parking_lot::Mutex;
    use serde_json::Value;

    use super::*;

    /// A mock API server that stores events by path and records requests.
    struct MockApiServer {
        may_write: bool,
        events: Mutex<BTreeMap<String, Value>>,
        requests: watch::Sender<Vec<String>>,
    }

    impl MockApiServer {
        fn new(may_write: bool) -> Arc<Self> {
            Arc::new(Self {
                may_write,
                events: Mutex::default(),
                requests: watch::Sender::default(),
            })
        }

        fn client(self: &Arc<Self>) -> Client {
            let server = self.clone();
            let service = tower::service_fn(move |request: Request<Body>| {
                let server = server.clone();
                async move { Ok::<_, Infallible>(server.respond(request).await) }
            });
            Client::new(service, "default")
        }

        async fn respond(&self, request: Request<Body>) -> Response<Body> {
            let (head, body) = request.into_parts();
            let body = body.collect_bytes().await.unwrap();
            let mut body: Value = serde_json::from_slice(&body).unwrap();
            let path = head.uri.path().to_owned();
            let mut events = self.events.lock();

            let (code, reply): (u16, Value) = if path.ends_with("/selfsubjectaccessreviews") {
                let attributes = &body["spec"]["resourceAttributes"];
                assert_eq!(attributes["group"], "events.k8s.io");
                assert_eq!(attributes["namespace"], "shop");
                body["status"] = json!({ "allowed": self.may_write });
                (201, body)
            } else if head.method == Method::POST {
                let path = format!("{path}/{}", body["metadata"]["name"].as_str().unwrap());
                match events.entry(path) {
                    Entry::Occupied(_) => {
                        let status = json!({ "kind": "Status", "status": "Failure", "code": 409,
                            "reason": "AlreadyExists", "message": "already exists" });
                        (409, status)
                    }
                    Entry::Vacant(entry) => (201, entry.insert(body).clone()),
                }
            } else {
                let event = events.get_mut(&path).unwrap();
                if let Some(series) = body.get("series") {
                    event["series"] = series.clone();
                }
                (200, event.clone())
            };
            drop(events);

            let requests = format!("{} {code}", head.method);
            self.requests.send_modify(|all| all.push(requests));
            let response = Response::builder().status(code);
            let body = reply.to_string().into_bytes();
            response.body(Body::from(body)).unwrap()
        }

        /// Waits until the request has been seen `times` times.
        async fn wait_for_requests(&self, what: &str, times: usize) {
            let mut requests = self.requests.subscribe();
            let requests =
                requests.wait_for(|all| all.iter().filter(|it| *it == what).count() >= times);
            drop(requests.await.unwrap());
        }
    }

    fn rejected_resource(why: &str) -> RejectedResource {
        RejectedResource {
            resource: ObjectReference {
                kind: Some("ServiceMonitor".to_owned()),
                name: Some("web".to_owned()),
                namespace: Some("shop".to_owned()),
                uid: Some("u1".to_owned()),
                ..ObjectReference::default()
            },
            action: "Selecting",
            why: why.to_owned(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn repeated_rejection_updates_one_event() {
        let server = MockApiServer::new(true);
        let refusals = RejectionReporter::new(&server.client(), "a");
        refusals.replace_all(vec![rejected_resource("no port")]);
        server.wait_for_requests("POST 201", 3).await;
        let event = || {
            let events = server.events.lock();
            assert_eq!(events.len(), 1);
            let (path, event) = events.first_key_value().unwrap();
            (path.clone(), event.clone())
        };

        let (path, first) = event();
        let begin = "/apis/events.k8s.io/v1/namespaces/shop/events/web.";
        assert!(path.starts_with(begin), "{path}");
        let note = "\"shop/web\" was rejected due to invalid configuration: no port";
        for (field, expected) in [
            ("note", note),
            ("reason", "InvalidConfiguration"),
            ("action", "Selecting"),
            ("type", "Warning"),
            ("reportingController", "corten"),
        ] {
            assert_eq!(first[field], expected, "{first}");
        }
        assert_eq!(first["regarding"]["uid"], "u1");

        // A second node reports the same problem, then the first repeats it before it expires.
        let others = RejectionReporter::new(&server.client(), "b");
        others.replace_all(vec![rejected_resource("no port")]);
        server.wait_for_requests("PATCH 200", 2).await;
        assert_eq!(event().1["series"]["count"], 2);
        drop(others);
        server.wait_for_requests("PATCH 200", 4).await;
        assert_eq!(event().1["series"]["count"], 3);

        // A different problem is a new event.
        refusals.replace_all(vec![rejected_resource(&"long".repeat(1000))]);
        server.wait_for_requests("POST 201", 4 + 2 * 3).await;
        let events = server.events.lock();
        let mut notes = events.values().map(|event| event["note"].as_str().unwrap());
        assert!(events.len() == 2 && notes.any(|note| note.len() == NOTE_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn skips_events_without_permission() {
        let server = MockApiServer::new(false);
        let refusals = RejectionReporter::new(&server.client(), "a");
        refusals.replace_all(vec![
            rejected_resource("no port"),
            rejected_resource("no path"),
        ]);
        server.wait_for_requests("POST 201", 1).await;
        refusals.replace_all(vec![rejected_resource("no name")]);
        server.wait_for_requests("POST 201", 2).await;
        assert!(server.events.lock().is_empty());
    }
}
