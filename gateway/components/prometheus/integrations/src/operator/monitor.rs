//! The trait that each Prometheus Operator resource kind implements.

use std::{borrow::Cow, fmt, marker::PhantomData};

use engine::graph::ComponentError;
use k8s_openapi::{NamespaceResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::Resource;
pub(super) use kubernetes::spec::read;
use serde::Deserialize;

use super::{
    arguments::Arguments,
    job::{JobBuilder, ScrapeJob},
};

/// A kind of resource that defines scrape jobs.
pub trait MonitorKind: Clone + fmt::Debug + Send + Sync + 'static {
    /// The component's arguments.
    type Arguments: syntax::Arguments + Clone + fmt::Debug + PartialEq + Send + Sync + 'static;

    /// The resource's `kind`.
    const KIND: &'static str;
    /// The plural name used in API paths.
    const PLURAL: &'static str;
    /// The API version.
    const VERSION: &'static str = "v1";

    /// The arguments common to all kinds.
    fn common(arguments: &Self::Arguments) -> &Arguments;

    /// Like [`Self::common`], for changing them.
    fn common_mut(arguments: &mut Self::Arguments) -> &mut Arguments;

    /// Whether resources may refer to local files.
    fn may_name_files(_: &Self::Arguments) -> bool {
        false
    }

    /// Returns the valid jobs of `spec`, and an error message for each invalid one.
    fn jobs(
        arguments: &Self::Arguments,
        spec: &serde_json::Value,
        builder: &JobBuilder<'_>,
    ) -> (Vec<ScrapeJob>, Vec<String>);
}

/// A resource of kind `M`. Its spec is parsed later, so that one invalid resource does not fail the
/// whole list.
#[derive(Clone, Debug, Deserialize)]
#[serde(bound = "")]
pub(super) struct MonitorResource<M> {
    metadata: ObjectMeta,
    #[serde(default)]
    pub(super) spec: serde_json::Value,
    #[serde(skip)]
    kind: PhantomData<M>,
}

impl<M: MonitorKind> Resource for MonitorResource<M> {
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

/// A container port, by name or number.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub(super) enum PortReference {
    Number(i32),
    Name(String),
}

impl fmt::Display for PortReference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(formatter),
            Self::Name(name) => name.fmt(formatter),
        }
    }
}

/// Treats one invalid job as invalidating all jobs of the resource.
pub(super) fn all_or_nothing(
    jobs: Result<Vec<ScrapeJob>, ComponentError>,
) -> (Vec<ScrapeJob>, Vec<String>) {
    match jobs {
        Ok(jobs) => (jobs, Vec::new()),
        Err(error) => (Vec::new(), vec![error.to_string()]),
    }
}
