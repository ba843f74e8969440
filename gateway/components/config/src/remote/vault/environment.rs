//! The environment variables with which Vault's own clients are configured.

use std::{fs, io};

use support::blocks::http_client::{HttpClientArguments, TlsConfig};

/// An environment variable with a value that cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum EnvironmentError {
    #[error("invalid VAULT_SKIP_VERIFY {0:?}: expected \"true\" or \"false\"")]
    SkipVerify(String),
    #[error("cannot read the CA directory {path:?} in VAULT_CAPATH: {source}")]
    CaPath { path: String, source: io::Error },
    #[error("the CA directory {0:?} in VAULT_CAPATH contains no certificates")]
    EmptyCaPath(String),
}

/// Returns the HTTP client settings. `variable` returns an empty string for an unset variable.
pub(super) fn http_client(
    variable: impl Fn(&str) -> String,
) -> Result<HttpClientArguments, EnvironmentError> {
    let mut tls = TlsConfig {
        ca_file: variable("VAULT_CACERT"),
        cert_file: variable("VAULT_CLIENT_CERT"),
        key_file: variable("VAULT_CLIENT_KEY"),
        server_name: variable("VAULT_TLS_SERVER_NAME"),
        insecure_skip_verify: skip_verify(variable("VAULT_SKIP_VERIFY"))?,
        ..TlsConfig::default()
    };
    if tls.ca_file.is_empty() {
        tls.ca_pem = variable("VAULT_CACERT_BYTES");
        let directory = variable("VAULT_CAPATH");
        if tls.ca_pem.is_empty() && !directory.is_empty() {
            tls.ca_pem = read_ca_directory(directory)?;
        }
    }
    let proxies = ["VAULT_PROXY_ADDR", "VAULT_HTTP_PROXY"].map(variable);
    let proxy_url = proxies.into_iter().find(|url| !url.is_empty());
    Ok(HttpClientArguments {
        follow_redirects: false,
        proxy_from_environment: proxy_url.is_none(),
        proxy_url: proxy_url.unwrap_or_default(),
        tls_config: Some(tls).filter(|tls| *tls != TlsConfig::default()),
        ..HttpClientArguments::default()
    })
}

/// Accepts the spellings of Go's `strconv.ParseBool`.
fn skip_verify(value: String) -> Result<bool, EnvironmentError> {
    match value.as_str() {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
        "" | "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
        _ => Err(EnvironmentError::SkipVerify(value)),
    }
}

/// Concatenates the PEM files of a directory.
fn read_ca_directory(path: String) -> Result<String, EnvironmentError> {
    let read = || {
        let mut pem = String::new();
        for entry in fs::read_dir(&path)? {
            let file = entry?.path();
            if file.is_file() {
                pem += &String::from_utf8_lossy(&fs::read(file)?);
                pem.push('\n');
            }
        }
        Ok(pem)
    };
    match read() {
        Ok(pem) if pem.contains("-----BEGIN CERTIFICATE-----") => Ok(pem),
        Ok(_) => Err(EnvironmentError::EmptyCaPath(path)),
        Err(source) => Err(EnvironmentError::CaPath { path, source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client_with(variables: &[(&str, &str)]) -> Result<HttpClientArguments, EnvironmentError> {
        http_client(|name| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map_or("", |(_, value)| value).to_owned()
        })
    }

    #[test]
    fn ca_file_outranks_inline_certificates_which_outrank_the_directory() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_str().unwrap();
        let all = [
            ("VAULT_CACERT", "ca.pem"),
            ("VAULT_CACERT_BYTES", "inline"),
            ("VAULT_CAPATH", path),
        ];
        let error = client_with(&all[2..]).unwrap_err();
        assert!(matches!(error, EnvironmentError::EmptyCaPath(_)), "{error}");
        let pem = "-----BEGIN CERTIFICATE-----";
        fs::write(directory.path().join("a.pem"), pem).unwrap();
        for (from, expected) in [("ca.pem", ""), ("", "inline"), ("", pem)]
            .into_iter()
            .enumerate()
        {
            let tls = client_with(&all[from..]).unwrap().tls_config.unwrap();
            assert_eq!((tls.ca_file.as_str(), tls.ca_pem.trim()), expected);
        }
    }

    #[test]
    fn vault_proxy_replaces_the_general_proxy_variables() {
        assert!(client_with(&[]).unwrap().proxy_from_environment);
        let client = client_with(&[("VAULT_HTTP_PROXY", "http://proxy:3128")]).unwrap();
        assert_eq!(client.proxy_url, "http://proxy:3128");
        assert!(!client.proxy_from_environment);
    }

    #[test]
    fn invalid_skip_verify_is_an_error() {
        let tls = client_with(&[("VAULT_SKIP_VERIFY", "1")])
            .unwrap()
            .tls_config;
        assert!(tls.unwrap().insecure_skip_verify);
        let error = client_with(&[("VAULT_SKIP_VERIFY", "yes")]).unwrap_err();
        assert!(error.to_string().contains("VAULT_SKIP_VERIFY \"yes\""));
    }
}
