//! Converts `kubernetesSDConfigs` to discovery arguments.

use common::kubernetes::ServerArguments;
use discovery::kubernetes::{self, Role, SelectorArguments};
use engine::graph::ComponentError;
use serde::Deserialize;
use syntax::{FromValue, Value};

use super::{
    http::Http,
    job::{AttachMetadata, JobBuilder, Objects, Source},
    lists::List,
    selection::Selection,
    services::Search,
};

/// An entry of `kubernetesSDConfigs`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ClusterSearch {
    api_server: Option<String>,
    attach_metadata: AttachMetadata,
    namespaces: Namespaces,
    role: String,
    selectors: Vec<Selector>,
    #[serde(flatten)]
    http: Http,
}

/// Namespaces to search. Defaults to all.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Namespaces {
    names: Vec<String>,
    own_namespace: bool,
}

/// Label and field selectors for one kind of object.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Selector {
    role: String,
    label: String,
    field: String,
}

impl Search for ClusterSearch {
    fn source(&self, builder: &JobBuilder<'_>) -> Result<Source, ComponentError> {
        let role = role(&self.role)?;
        let has_nodes = self.attach_metadata.node && role.has_nodes();
        if self.attach_metadata.node && !has_nodes {
            let (place, role) = (
                format!("{}/{}", builder.namespace, builder.name),
                role.as_str(),
            );
            tracing::warn!(
                "ScrapeConfig {place}: attachMetadata has no effect for the role {role:?}"
            );
        }
        let server = self.server(builder)?;
        let selectors = self.selectors.iter().map(|selector| selector.read(role));
        let selectors: Vec<_> = selectors.collect::<Result<_, String>>()?;
        let Namespaces {
            names,
            own_namespace,
        } = &self.namespaces;
        if server.is_none() && selectors.is_empty() && !own_namespace {
            // The shared watches are sufficient.
            return Ok(Source::Objects(Objects {
                role,
                namespaces: names.clone(),
                selection: Selection::default(),
                has_nodes: has_nodes || role == Role::Node,
            }));
        }
        let arguments = kubernetes::Arguments {
            role,
            server: server.unwrap_or_else(|| builder.arguments.client.clone()),
            namespaces: kubernetes::Namespaces {
                own_namespace: *own_namespace,
                names: names.clone(),
            },
            selectors,
            attach_metadata: kubernetes::AttachMetadata {
                node: has_nodes,
                namespace: false,
            },
        };
        arguments.check()?;
        Ok(Source::List(Box::new(List::Cluster(arguments))))
    }
}

impl ClusterSearch {
    /// Returns the API server settings if the entry targets another cluster.
    fn server(&self, builder: &JobBuilder<'_>) -> Result<Option<ServerArguments>, ComponentError> {
        let client = self.http.client(&builder.reader, builder.files)?;
        match self.api_server.as_deref().unwrap_or_default() {
            "" if client != Http::default().client(&builder.reader, builder.files)? => {
                Err("HTTP client settings need apiServer".into())
            }
            "" => Ok(None),
            _ if self.namespaces.own_namespace => {
                Err("cannot have both apiServer and namespaces.ownNamespace".into())
            }
            server => Ok(ServerArguments::new(server.to_owned(), client).map(Some)?),
        }
    }
}

impl Selector {
    fn read(&self, of: Role) -> Result<SelectorArguments, String> {
        let role = role(&self.role).map_err(|why| format!("selectors: {why}"))?;
        if !of.needs().contains(&role) {
            let (role, of) = (role.as_str(), of.as_str());
            return Err(format!(
                "selectors: the role {of:?} does not support selectors for {role:?}"
            ));
        }
        Ok(SelectorArguments {
            role,
            label: self.label.clone(),
            field: self.field.clone(),
        })
    }
}

/// Parses a role, which resources capitalize.
fn role(text: &str) -> Result<Role, String> {
    let role = Role::from_value(&Value::from(text.to_lowercase()));
    role.map_err(|why| format!("role {why}"))
}
