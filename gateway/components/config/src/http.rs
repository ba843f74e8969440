//! Configures TLS and authentication for the admin server.
//!
//! ```alloy
//! http {
//!     auth {
//!         basic {
//!             username = "admin"
//!             password = sys.env("PASSWORD")
//!         }
//!     }
//! }
//! ```

use std::sync::Arc;

use engine::{
    graph::{self, ComponentContext, ComponentError, ErrorContext},
    net::{
        admin_auth::{AdminAuthHandle, AdminCredentials},
        tls::ServerTls,
    },
};
use support::blocks::server_tls::AdminTlsBlock;
use syntax::Secret;
use tokio_util::sync::CancellationToken;

/// Arguments of the `http` block.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Configures authentication for the admin server.
    #[block]
    auth: Option<AdminAuthBlock>,
    /// Configures TLS. Changes apply to new connections, and close those whose client certificate is
    /// no longer trusted.
    #[block]
    tls: Option<AdminTlsBlock>,
}

/// Configures authentication for the admin server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct AdminAuthBlock {
    /// Requires HTTP basic authentication. Without this block, `CORTEN_ADMIN_PASSWORD` or
    /// `--server.http.password-file` applies, if it is set.
    #[block]
    basic: Option<BasicAuthBlock>,
    /// Selects the paths that require authentication. Without this block, all paths do.
    #[block]
    filter: Option<AuthFilterBlock>,
}

/// The credentials for basic authentication.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct BasicAuthBlock {
    /// Username that clients must send.
    #[attr]
    username: String,
    /// Password that clients must send. If it is empty, no client can log in.
    #[attr]
    password: Secret,
}

/// Selects the paths that require authentication.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct AuthFilterBlock {
    /// Path prefixes to match.
    #[attr(default)]
    paths: Vec<String>,
    /// If `true`, matching paths require authentication. If `false`, all other paths do.
    #[attr(default = true)]
    authenticate_matching_paths: bool,
}

/// Applies the settings while it runs.
#[derive(Debug)]
pub struct Component {
    hold: AdminAuthHandle,
    tls: Option<Arc<ServerTls>>,
    lock: Option<Arc<AdminCredentials>>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let tls = arguments
            .tls
            .as_ref()
            .map(AdminTlsBlock::server)
            .transpose();
        let tls = tls.context("tls")?;
        Ok(Self {
            hold: ctx.services().admin_auth().hold(),
            tls: tls.map(Arc::new),
            lock: arguments.auth.and_then(AdminAuthBlock::lock).map(Arc::new),
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.hold.apply(self.tls.clone(), self.lock.clone());
        // The hold is released on drop rather than on stop, so authentication stays enforced until
        // the next instance takes over.
        stop.cancelled().await;
        Ok(())
    }
}

impl AdminAuthBlock {
    fn lock(self) -> Option<AdminCredentials> {
        let BasicAuthBlock { username, password } = self.basic?;
        let (paths, covers_paths) = match self.filter {
            Some(filter) => (filter.paths, filter.authenticate_matching_paths),
            None => (Vec::new(), false),
        };
        if password.expose().is_empty() {
            tracing::error!(
                "the password in the http block is empty, so no client can log in; check the \
                 environment variable or file that it comes from"
            );
        }
        if covers_paths && paths.is_empty() {
            tracing::warn!(
                "the http block's auth filter has no paths, so no path requires \
                 authentication; set paths or authenticate_matching_paths = false"
            );
        }
        Some(AdminCredentials::new(
            &username,
            password.expose(),
            paths,
            covers_paths,
        ))
    }
}

#[cfg(test)]
mod tests {
    use engine::graph::{Definition, Engine, Stability, block, standard_library};
    use syntax::SourceFile;

    const TABLE: &[Definition] = &[block::<super::Component>("http")];

    fn diagnostics_for(text: &str) -> String {
        let files = [SourceFile::new("test.alloy", text)];
        let table = TABLE;
        let library = standard_library();
        Engine::check(table, Stability::Experimental, &library, &files).render()
    }

    #[test]
    fn errors_and_warnings_name_the_argument() {
        let pair = "cert_file = \"c\"\nkey_file = \"k\"\n";
        for (arguments, expected) in [
            ("windows_certificate_filter { }", "does not run on Windows"),
            (
                "windows_certificate_filter {\nserver {\nstore = \"My\"\n}\n}",
                "windows_certificate_filter is not supported",
            ),
            ("min_version = \"TLS10\"", "TLS 1.2"),
            ("max_version = \"TLS 1.3\"", "invalid TLS version"),
            ("curve_preferences = [\"CurveP521\"]", "P521"),
            ("client_auth_type = \"Maybe\"", "Maybe"),
            ("client_ca_file = \"ca\"", "must not be \"NoClientCert\""),
            (
                "key_pem = \"x\"",
                "key_pem and key_file are mutually exclusive",
            ),
            ("reload = true", "reload"),
        ] {
            let found = diagnostics_for(&format!("http {{\ntls {{\n{pair}{arguments}\n}}\n}}"));
            assert!(found.contains(expected), "{arguments}: {found}");
        }

        let found = diagnostics_for("http {\ntls { }\n}");
        assert!(
            found.contains("cert_pem or cert_file must be set"),
            "{found}"
        );
        let found = diagnostics_for("http {\nauth {\nbasic { }\n}\n}");
        assert!(
            found.contains("username") && found.contains("password"),
            "{found}"
        );

        let good = "client_auth_type = \"VerifyClientCertIfGiven\"\nclient_ca_pem = \"x\"";
        let found = diagnostics_for(&format!("http {{\ntls {{\n{pair}{good}\n}}\n}}"));
        assert!(
            !found.contains("error:") && found.contains("cannot read k on this host"),
            "{found}"
        );
    }
}
