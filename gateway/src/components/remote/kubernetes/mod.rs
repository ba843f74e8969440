//! Objects of a Kubernetes cluster that have data.

pub mod configmap;
pub mod secret;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::{
    blocks::polled_url::polls,
    kubernetes::{Access, ServerArguments, explain},
};
use k8s_openapi::NamespaceResourceScope;
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use syntax::OptionalSecret;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;

use super::Kept;
use crate::graph::ComponentContext;

/// Which object, and how it is asked for.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The name of the object.
    #[attr]
    name: String,
    /// Its namespace.
    #[attr]
    namespace: String,
    /// How often the API server is asked.
    #[attr(default = "1m")]
    poll_frequency: Duration,
    /// How long it may take to answer.
    #[attr(default = "15s")]
    poll_timeout: Duration,
    /// How the API server is reached.
    #[block(default)]
    client: ServerArguments,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        for (name, value) in [
            ("poll_frequency", self.poll_frequency),
            ("poll_timeout", self.poll_timeout),
        ] {
            if value.is_zero() {
                return Err((name, "must be above zero".to_owned()));
            }
        }
        Ok(())
    }
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// The object's data: texts by their keys.
    #[attr]
    data: BTreeMap<String, OptionalSecret>,
}

type Data = BTreeMap<String, OptionalSecret>;

/// An object that is looked at again and again.
struct Polled {
    arguments: Arguments,
    access: Access,
    client: OnceCell<Client>,
    data: Kept<Data>,
}

/// A kind of object that has data.
trait HasData:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()>
    + Clone
    + std::fmt::Debug
    + DeserializeOwned
{
    fn data(self) -> Data;
}

impl Polled {
    fn new(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        Ok(Self {
            access: arguments.client.access()?,
            arguments,
            client: OnceCell::new(),
            data: Kept::new(ctx),
        })
    }

    fn exports(&self) -> Exports {
        let data = self.data.get();
        Exports { data }
    }

    async fn fetch<K: HasData>(&self) -> Result<(), String> {
        self.data.set(self.ask::<K>().await?);
        Ok(())
    }

    async fn run<K: HasData>(&self, stop: &CancellationToken) {
        let polls = polls(self.arguments.poll_frequency);
        let follow = self
            .data
            .follow(polls, stop, || self.ask::<K>(), || self.exports());
        follow.await;
    }

    async fn ask<K: HasData>(&self) -> Result<Data, String> {
        let Arguments {
            name, namespace, ..
        } = &self.arguments;
        let limit = self.arguments.poll_timeout;
        let asked = async {
            let connect = || self.access.connect(Arc::new(()));
            let client = self.client.get_or_try_init(connect).await?;
            let objects: Api<K> = Api::namespaced(client.clone(), namespace);
            objects.get(name).await.map_err(|error| explain(&error))
        };
        let failed = |why: String| format!("{} {namespace}/{name}: {why}", K::kind(&()));
        match tokio::time::timeout(limit, asked).await {
            Ok(object) => object.map(K::data).map_err(failed),
            Err(_) => Err(failed(format!("no answer within {limit:?}"))),
        }
    }
}
