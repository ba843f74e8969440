//! Converts a kubeconfig file to arguments for Corten's HTTP client, so that certificate and token
//! reloading and connection pooling work as everywhere else.

use std::path::Path;

use base64::{Engine, engine::general_purpose::STANDARD};
use support::blocks::http_client::{BasicAuth, HttpClientArguments, TlsConfig};
use syntax::{Object, Secret, Value, stdlib::parse_yaml_texts};

use super::KubeconfigError;

/// User fields that need more than static credentials: plugins and impersonation.
const BEYOND: [&str; 5] = ["exec", "auth-provider", "as", "as-uid", "as-groups"];

/// Returns the current context's API server and client settings, or `None` if the user needs more
/// than static credentials.
///
/// # Errors
/// Fails if the file is unreadable or incomplete.
pub(crate) fn read_current_context(
    path: &Path,
) -> Result<Option<(String, HttpClientArguments)>, KubeconfigError> {
    let text = std::fs::read_to_string(path)?;
    let file = YamlMapping(
        parse_yaml_texts(&text)
            .map_err(KubeconfigError::Yaml)?
            .as_object()
            .unwrap_or_default(),
    );
    let context = file.text("current-context");
    if context.is_empty() {
        return Err(KubeconfigError::NoCurrentContext);
    }

    let missing = |kind, name: &str| KubeconfigError::NotFound {
        kind,
        name: name.to_owned(),
    };
    let context = file
        .named("contexts", "context", &context)
        .ok_or_else(|| missing("context", &context))?;
    let cluster = context.text("cluster");
    let cluster = file
        .named("clusters", "cluster", &cluster)
        .ok_or_else(|| missing("cluster", &cluster))?;
    // As in client-go, the user need not exist.
    let user = file.named("users", "user", &context.text("user"));
    let user = user.unwrap_or_default();
    if BEYOND
        .iter()
        .any(|name| user.0.get(name).is_some_and(|value| *value != Value::Null))
    {
        return Ok(None);
    }

    let directory = path.parent().unwrap_or(Path::new(""));
    let (ca_file, ca_pem) = cluster.pem("certificate-authority", directory)?;
    let (cert_file, cert_pem) = user.pem("client-certificate", directory)?;
    let (key_file, key_pem) = user.pem("client-key", directory)?;
    let tls = TlsConfig {
        ca_file,
        ca_pem,
        cert_file,
        cert_pem,
        insecure_skip_verify: cluster.text("insecure-skip-tls-verify") == "true",
        key_file,
        key_pem: Some(Secret::new(key_pem)).filter(|key| !key.expose().is_empty()),
        server_name: cluster.text("tls-server-name"),
        ..TlsConfig::default()
    };

    let proxy_url = cluster.text("proxy-url");
    // Prefer the token file, because it is the one that gets rotated.
    let token_file = user.file("tokenFile", directory);
    let token = user.text("token");
    let basic = BasicAuth {
        password: Some(Secret::new(user.text("password"))),
        password_file: String::new(),
        username_file: String::new(),
        username: user.text("username"),
    };
    let has_token = !token.is_empty() || !token_file.is_empty();
    let arguments = HttpClientArguments {
        basic_auth: Some(basic).filter(|basic| !basic.username.is_empty() && !has_token),
        bearer_token: Some(Secret::new(token)).filter(|_| token_file.is_empty()),
        bearer_token_file: token_file,
        proxy_from_environment: proxy_url.is_empty(),
        proxy_url,
        tls_config: Some(tls).filter(|tls| *tls != TlsConfig::default()),
        ..HttpClientArguments::default()
    };

    let server = cluster.text("server");
    if server.is_empty() {
        Err(KubeconfigError::NoServer)
    } else if server.contains("://") {
        Ok(Some((server, arguments)))
    } else {
        Ok(Some((format!("https://{server}"), arguments)))
    }
}

/// A YAML mapping.
#[derive(Default)]
struct YamlMapping(Object);

impl YamlMapping {
    /// Returns a string field, or an empty string.
    fn text(&self, name: &str) -> String {
        match self.0.get(name) {
            Some(Value::String(text)) => text.trim().to_owned(),
            _ => String::new(),
        }
    }

    /// Returns the `content` mapping of the list element with the given name.
    fn named(&self, list: &str, content: &str, name: &str) -> Option<Self> {
        let Some(Value::Array(elements)) = self.0.get(list) else {
            return None;
        };
        let elements = elements.iter().filter_map(Value::as_object).map(Self);
        let mut found = elements.filter(|element| element.text("name") == name);
        let content = found.next()?.0.get(content)?.as_object();
        Some(Self(content.unwrap_or_default()))
    }

    /// Returns a path field, resolved relative to the kubeconfig's directory.
    fn file(&self, name: &str, directory: &Path) -> String {
        match self.text(name) {
            path if path.is_empty() => path,
            path => directory.join(path).display().to_string(),
        }
    }

    /// Returns either a file path or the decoded `-data` field, which takes precedence.
    fn pem(&self, name: &str, directory: &Path) -> Result<(String, String), KubeconfigError> {
        let data = self.text(&format!("{name}-data"));
        if data.is_empty() {
            return Ok((self.file(name, directory), String::new()));
        }
        let data: String = data.split_whitespace().collect();
        let text = STANDARD
            .decode(data)
            .ok()
            .and_then(|text| String::from_utf8(text).ok());
        let text = text.ok_or_else(|| KubeconfigError::InvalidData(name.to_owned()))?;
        Ok((String::new(), text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_text(
        cluster: &str,
        user: &str,
    ) -> Result<Option<(String, HttpClientArguments)>, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        let text = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
             contexts:\n- name: other\n  context: {{cluster: other, user: other}}\n\
             - name: c\n  context: {{cluster: k, user: u}}\n\
             clusters: [{{name: other, cluster: {{server: 'https://other'}}}}, {{name: k, cluster: {{{cluster}}}}}]\n\
             users: [{{name: u, user: {{{user}}}}}]\n"
        );
        std::fs::write(&path, text).unwrap();
        let directory = directory.path().display().to_string();
        let found = read_current_context(&path).map_err(|error| error.to_string())?;
        Ok(found.map(|(server, mut arguments)| {
            let token = &mut arguments.bearer_token_file;
            *token = token.replace(&directory, "FOLDER");
            (server, arguments)
        }))
    }

    #[test]
    fn parses_all_credential_forms() {
        let (server, found) = read_text(
            "server: '10.0.0.1:6443', insecure-skip-tls-verify: true, tls-server-name: api, proxy-url: 'http://p:1'",
            "token: old, tokenFile: token, client-certificate: /c, client-certificate-data: YQ==, client-key: k",
        )
        .unwrap()
        .unwrap();
        assert_eq!(server, "https://10.0.0.1:6443");
        assert_eq!(
            (found.bearer_token, &*found.bearer_token_file),
            (None, "FOLDER/token")
        );
        assert_eq!(
            (&*found.proxy_url, found.proxy_from_environment),
            ("http://p:1", false)
        );
        let tls = found.tls_config.unwrap();
        assert!(tls.insecure_skip_verify && tls.server_name == "api");
        assert_eq!((&*tls.cert_file, &*tls.cert_pem), ("", "a"));
        let (_, found) = read_text("server: 'http://h/base'", "username: me, password: '007'")
            .unwrap()
            .unwrap();
        let basic = found.basic_auth.unwrap();
        assert_eq!(
            (&*basic.username, basic.password.unwrap().expose()),
            ("me", "007")
        );
        assert!(found.proxy_from_environment);
    }

    #[test]
    fn reports_missing_fields_and_skips_plugins() {
        assert!(
            read_text("server: h", "exec: {command: aws}")
                .unwrap()
                .is_none()
        );
        for (cluster, user, why) in [
            ("", "", "the cluster has no server"),
            (
                "server: h, certificate-authority-data: '?'",
                "",
                "certificate-authority-data is not valid",
            ),
        ] {
            assert!(read_text(cluster, user).unwrap_err().contains(why));
        }
    }
}
