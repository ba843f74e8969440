//! Watches the endpoint addresses of a Kubernetes service, for load balancing.

use std::{collections::BTreeSet, sync::Arc};

use engine::{boxed, graph::ComponentError};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use tokio::task::JoinSet;

use super::{
    client::{ApiServerConfig, own_namespace},
    connection::ApiServerConnection,
    watch::{WatchEventCounters, WatchFactory, WatchSelector, WatchStatus},
};

/// The fallback namespace.
const DEFAULT_NAMESPACE: &str = "default";

/// A service in the cluster that Corten runs in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterService {
    name: String,
    namespace: String,
}

impl ClusterService {
    /// Parses `name` or `name.namespace`. The namespace defaults to that of Corten's pod.
    pub fn new(text: &str) -> Self {
        let (name, namespace) = match text.split_once('.') {
            Some((name, namespace)) => (name, namespace.to_owned()),
            None => {
                let own = own_namespace();
                (text, own.unwrap_or_else(|_| DEFAULT_NAMESPACE.to_owned()))
            }
        };
        Self {
            name: name.to_owned(),
            namespace,
        }
    }

    /// Reports the ready addresses, or their host names, now and after every change. Watch errors
    /// are reported too.
    ///
    /// # Errors
    /// Fails if the API client cannot be created or a watch ends.
    #[boxed]
    pub async fn follow(
        &self,
        names: bool,
        on_update: &mut (dyn FnMut(Result<BTreeSet<String>, ComponentError>) + Send),
    ) -> Result<(), ComponentError> {
        let status = Arc::new(WatchStatus::default());
        let mut tasks = JoinSet::new();
        let connection = ApiServerConnection::to(&ApiServerConfig::Pod).await?;
        let mut watches = WatchFactory {
            connection: &connection,
            watch_status: &status,
            tasks: &mut tasks,
        };

        let selector = WatchSelector {
            label: format!("kubernetes.io/service-name={}", self.name),
            ..WatchSelector::default()
        };
        let namespaces = [self.namespace.clone()];
        let watched = watches.namespaced::<EndpointSlice>(
            &namespaces,
            &selector,
            &WatchEventCounters::default(),
        );

        loop {
            let slices = tokio::select! {
                biased;
                slices = watched.objects() => slices,
                () = status.changed() => {
                    status.problem().into_iter().for_each(|problem| on_update(Err(problem.into())));
                    continue;
                }
            };
            on_update(Ok(
                self.addresses(slices.values().map(|slice| &**slice), names)
            ));
            tokio::select! {
                () = status.changed() => {}
                _ = tasks.join_next() => return Err("a Kubernetes watch ended unexpectedly".into()),
            }
        }
    }

    fn addresses<'a>(
        &self,
        slices: impl Iterator<Item = &'a EndpointSlice>,
        names: bool,
    ) -> BTreeSet<String> {
        let endpoints = slices.flat_map(|slice| &slice.endpoints);
        let ready = endpoints.filter(|endpoint| {
            let conditions = endpoint.conditions.as_ref();
            conditions
                .and_then(|conditions| conditions.ready)
                .unwrap_or(true)
        });
        ready
            .flat_map(|endpoint| {
                if names {
                    let Self { name, namespace } = self;
                    let pod = endpoint.hostname.iter();
                    pod.map(|pod| format!("{pod}.{name}.{namespace}")).collect()
                } else {
                    endpoint.addresses.clone()
                }
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn collects_ready_addresses_from_all_slices() {
        let slice = |endpoints| {
            let slice = json!({
                "metadata": { "name": "x" }, "addressType": "IPv4", "endpoints": endpoints,
            });
            serde_json::from_value::<EndpointSlice>(slice).unwrap()
        };
        let slices = [
            slice(json!([
                { "addresses": ["10.0.0.1"], "hostname": "tempo-0" },
                { "addresses": ["10.0.0.2"], "conditions": { "ready": false } },
            ])),
            slice(json!([
                { "addresses": ["10.0.0.3"], "conditions": { "ready": true } },
                { "addresses": ["10.0.0.1"], "hostname": "tempo-0" },
            ])),
        ];
        let service = ClusterService::new("tempo.monitoring");
        let found = |names| Vec::from_iter(service.addresses(slices.iter(), names));
        assert_eq!(found(false), ["10.0.0.1", "10.0.0.3"]);
        assert_eq!(found(true), ["tempo-0.tempo.monitoring"]);
    }
}
