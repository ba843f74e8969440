//! A kind of resource that says what is scraped: how the API server calls it, and how jobs are made of it.

use std::{borrow::Cow, fmt, marker::PhantomData};

pub(super) use common::kubernetes::spec::read;
use k8s_openapi::{NamespaceResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::Resource;
use serde::Deserialize;

use super::{
    arguments::Arguments,
    job::{Maker, ScrapeJob},
};

/// A kind of resource. All else is the same for all kinds.
pub trait Monitor: Clone + fmt::Debug + Send + Sync + 'static {
    /// What stands in the component's block.
    type Arguments: syntax::Arguments + Clone + fmt::Debug + PartialEq + Send + Sync + 'static;

    /// Its name.
    const KIND: &'static str;
    /// Its name in paths.
    const PLURAL: &'static str;
    /// The version of its form.
    const VERSION: &'static str = "v1";

    /// The arguments that all kinds have.
    fn common(arguments: &Self::Arguments) -> &Arguments;

    /// Whether resources may name files of this machine.
    fn may_name_files(_: &Self::Arguments) -> bool {
        false
    }

    /// The jobs that a resource with this `spec` is, and what is wrong with others that it should be.
    fn jobs(
        arguments: &Self::Arguments,
        spec: &serde_json::Value,
        maker: &Maker<'_>,
    ) -> (Vec<ScrapeJob>, Vec<String>);
}

/// A resource of one kind. What it says is read later: so one that cannot be read does not cost the list that
/// it is in.
#[derive(Clone, Debug, Deserialize)]
#[serde(bound = "")]
pub(super) struct Custom<M> {
    metadata: ObjectMeta,
    #[serde(default)]
    pub(super) spec: serde_json::Value,
    #[serde(skip)]
    kind: PhantomData<M>,
}

impl<M: Monitor> Resource for Custom<M> {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind(&(): &()) -> Cow<'_, str> {
        M::KIND.into()
    }

    fn group(&(): &()) -> Cow<'_, str> {
        "monitoring.coreos.com".into()
    }

    fn version(&(): &()) -> Cow<'_, str> {
        M::VERSION.into()
    }

    fn plural(&(): &()) -> Cow<'_, str> {
        M::PLURAL.into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// A port of a container, by its name or number.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub(super) enum Port {
    Number(i32),
    Name(String),
}

impl fmt::Display for Port {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(formatter),
            Self::Name(name) => name.fmt(formatter),
        }
    }
}

/// Jobs of which none counts if one is wrong.
pub(super) fn whole(jobs: Result<Vec<ScrapeJob>, String>) -> (Vec<ScrapeJob>, Vec<String>) {
    match jobs {
        Ok(jobs) => (jobs, Vec::new()),
        Err(why) => (Vec::new(), vec![why]),
    }
}
