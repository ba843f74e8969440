//! Converts `kubernetesSDConfigs` to discovery arguments.

use ::kubernetes::ServerArguments;
use discovery::kubernetes::{self, DiscoveryRole, SelectorArguments};
use engine::graph::ComponentError;
use serde::Deserialize;
use syntax::{FromValue, Value};

use super::{
    http::HttpClientFields,
    job::{AttachMetadata, JobBuilder, JobTargets, ObjectSelector},
    lists::DiscoveryConfig,
    selection::LabelSelection,
    services::SdConfig,
};

/// An entry of `kubernetesSDConfigs`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct KubernetesSdConfig {
    api_server: Option<String>,
    attach_metadata: AttachMetadata,
    namespaces: NamespaceDiscovery,
    role: String,
    selectors: Vec<RoleSelector>,
    #[serde(flatten)]
    http: HttpClientFields,
}

/// Namespaces to search. Defaults to all.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NamespaceDiscovery {
    names: Vec<String>,
    own_namespace: bool,
}

/// Label and field selectors for one kind of object.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RoleSelector {
    role: String,
    label: String,
    field: String,
}

impl SdConfig for KubernetesSdConfig {
    fn source(&self, builder: &JobBuilder<'_>) -> Result<JobTargets, ComponentError> {
        let role = parse_role(&self.role)?;
        let has_nodes = self.attach_metadata.node && role.has_nodes();
        if self.attach_metadata.node && !has_nodes {
            let resource = format!("{}/{}", builder.namespace, builder.name);
            let role = role.as_str();
            tracing::warn!(
                "ScrapeConfig {resource}: attachMetadata has no effect for the role {role:?}"
            );
        }

        let server = self.server(builder)?;
        let selectors = self.selectors.iter().map(|selector| selector.read(role));
        let selectors: Vec<_> = selectors.collect::<Result<_, String>>()?;
        let NamespaceDiscovery {
            names,
            own_namespace,
        } = &self.namespaces;
        if server.is_none() && selectors.is_empty() && !own_namespace {
            // The shared watches are sufficient.
            return Ok(JobTargets::Objects(ObjectSelector {
                role,
                namespaces: names.clone(),
                selection: LabelSelection::default(),
                has_nodes: has_nodes || role == DiscoveryRole::Node,
            }));
        }

        let arguments = kubernetes::Arguments {
            role,
            server: server.unwrap_or_else(|| builder.arguments.client.clone()),
            namespaces: kubernetes::NamespacesBlock {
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
        Ok(JobTargets::List(Box::new(DiscoveryConfig::Cluster(
            arguments,
        ))))
    }
}

impl KubernetesSdConfig {
    /// Returns the API server settings if the entry targets another cluster.
    fn server(&self, builder: &JobBuilder<'_>) -> Result<Option<ServerArguments>, ComponentError> {
        let client = self.http.client(&builder.reader, builder.files)?;
        match self.api_server.as_deref().unwrap_or_default() {
            "" if client
                != HttpClientFields::default().client(&builder.reader, builder.files)? =>
            {
                Err("HTTP client settings need apiServer to be set".into())
            }
            "" => Ok(None),
            _ if self.namespaces.own_namespace => {
                Err("cannot have both apiServer and namespaces.ownNamespace".into())
            }
            server => Ok(ServerArguments::new(server.to_owned(), client).map(Some)?),
        }
    }
}

impl RoleSelector {
    fn read(&self, of: DiscoveryRole) -> Result<SelectorArguments, String> {
        let role = parse_role(&self.role).map_err(|why| format!("selectors: {why}"))?;
        if !of.needs().contains(&role) {
            let role = role.as_str();
            let of = of.as_str();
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
fn parse_role(text: &str) -> Result<DiscoveryRole, String> {
    let role = DiscoveryRole::from_value(&Value::from(text.to_lowercase()));
    role.map_err(|why| format!("role {why}"))
}
