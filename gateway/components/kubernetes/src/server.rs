//! Arguments for connecting to a Kubernetes API server.

use support::{ArgumentError, blocks::http_client::HttpClientArguments};

use super::{AccessError, client::ApiServerConfig};

/// How to connect to the Kubernetes API server. Without `api_server` and `kubeconfig_file`, the
/// in-cluster configuration is used. `kubeconfig_file` takes precedence over all other settings.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct ServerArguments {
    /// URL of the API server. The HTTP client arguments and blocks apply to it.
    #[attr(default)]
    api_server: String,
    /// Path of a kubeconfig file.
    #[attr(file, default)]
    kubeconfig_file: String,
    #[squash]
    client: HttpClientArguments,
}

impl ServerArguments {
    /// Whether both select the same API server, whatever their credentials.
    pub fn has_same_server(&self, other: &Self) -> bool {
        self.api_server == other.api_server && self.kubeconfig_file == other.kubeconfig_file
    }

    /// Creates arguments for the server at `api_server`.
    ///
    /// # Errors
    /// Fails if the URL is invalid.
    pub fn new(api_server: String, client: HttpClientArguments) -> Result<Self, ArgumentError> {
        let arguments = Self {
            api_server,
            kubeconfig_file: String::new(),
            client,
        };
        arguments.check()?;
        Ok(arguments)
    }

    fn check(&self) -> Result<(), ArgumentError> {
        match self.api_server.as_str() {
            "" => Ok(()),
            text => match self.client.at(text) {
                Ok(_) => Ok(()),
                Err(why) => Err(ArgumentError::new("api_server", why)),
            },
        }
    }

    /// Warns about arguments that the chosen connection method ignores.
    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let why = match (self.kubeconfig_file.as_str(), self.api_server.as_str()) {
            ("", "") => "has no effect without api_server: the pod's service account is used",
            ("", _) => return Vec::new(),
            _ => "has no effect: kubeconfig_file takes precedence",
        };
        let server = (!self.api_server.is_empty()).then_some("api_server");
        let unused = server.into_iter().chain(self.client.set());
        unused.map(|name| (name, why)).collect()
    }

    /// Returns the connection method.
    ///
    /// # Errors
    /// Fails if a file named by the HTTP client arguments cannot be read.
    pub fn access(&self) -> Result<ApiServerConfig, AccessError> {
        match (self.kubeconfig_file.as_str(), self.api_server.as_str()) {
            ("", "") => Ok(ApiServerConfig::Pod),
            ("", server) => {
                let access = ApiServerConfig::server(server, &self.client);
                access.map_err(|error| AccessError::ApiServer(Box::new(error)))
            }
            (file, _) => Ok(ApiServerConfig::File(file.to_owned())),
        }
    }
}
