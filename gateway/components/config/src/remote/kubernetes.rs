//! Shared code for polling the data of Kubernetes objects.

pub mod configmap;
pub mod secret;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::graph::{ComponentContext, ComponentError, ErrorContext};
use k8s_openapi::NamespaceResourceScope;
use kube::{Api, Client, Resource};
use kubernetes::{ApiServerConfig, ServerArguments, explain};
use serde::de::DeserializeOwned;
use support::{ArgumentError, blocks::polled_url::poll_timer};
use syntax::OptionalSecret;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;

use super::CachedValue;

/// The object to read and how to poll it.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The name of the object.
    #[attr]
    name: String,
    /// The namespace of the object.
    #[attr]
    namespace: String,
    /// How often to poll the API server.
    #[attr(default = "1m")]
    poll_frequency: Duration,
    /// Timeout for each poll.
    #[attr(default = "15s")]
    poll_timeout: Duration,
    /// Connection settings for the API server.
    #[block(default)]
    client: ServerArguments,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        for (name, value) in [
            ("poll_frequency", self.poll_frequency),
            ("poll_timeout", self.poll_timeout),
        ] {
            if value.is_zero() {
                return Err(ArgumentError::new(name, "must be above zero"));
            }
        }
        Ok(())
    }
}

/// The exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// The object's data, as a map of strings.
    #[attr]
    data: BTreeMap<String, OptionalSecret>,
}

type Data = BTreeMap<String, OptionalSecret>;

/// A periodically polled object.
struct PolledObject {
    arguments: Arguments,
    access: ApiServerConfig,
    client: OnceCell<Client>,
    data: CachedValue<Data>,
}

/// An object kind with a `data` field.
trait HasData:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()>
    + Clone
    + std::fmt::Debug
    + DeserializeOwned
{
    fn data(self) -> Data;
}

impl PolledObject {
    fn new(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            access: arguments.client.access()?,
            arguments,
            client: OnceCell::new(),
            data: CachedValue::new(ctx),
        })
    }

    fn exports(&self) -> Exports {
        let data = self.data.get();
        Exports { data }
    }

    async fn fetch<K: HasData>(&self) -> Result<(), ComponentError> {
        self.data.set(self.fetch_data::<K>().await?);
        Ok(())
    }

    async fn run<K: HasData>(&self, stop: &CancellationToken) {
        let polls = poll_timer(self.arguments.poll_frequency);
        let follow = self
            .data
            .follow(polls, stop, || self.fetch_data::<K>(), || self.exports());
        follow.await;
    }

    async fn fetch_data<K: HasData>(&self) -> Result<Data, ComponentError> {
        let Arguments {
            name, namespace, ..
        } = &self.arguments;
        let limit = self.arguments.poll_timeout;
        let request = async {
            let connect = || self.access.connect(Arc::new(()));
            let client = self.client.get_or_try_init(connect).await?;
            let objects: Api<K> = Api::namespaced(client.clone(), namespace);
            let object = objects.get(name).await;
            object.map_err(|error| ComponentError::from(explain(&error)))
        };
        let timed_out =
            |_| Err(format!("no response from the Kubernetes API server within {limit:?}").into());
        let object = tokio::time::timeout(limit, request)
            .await
            .unwrap_or_else(timed_out);
        object
            .map(K::data)
            .with_context(|| format!("{} {namespace}/{name}", K::kind(&())))
    }
}
