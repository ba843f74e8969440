//! Resolves the host of a `mongodb+srv://` URI. The driver's resolver races the name servers, and
//! has no option to change that.

use hickory_resolver::proto::rr::{RData, RecordType};
use transport::resolver::{DnsResolver, services};

use super::error::MongoError;

/// Returns the servers in the host's SRV records, as `host:port`.
///
/// # Errors
/// If the lookup fails, finds no server, or finds one in another domain.
pub(super) async fn find_servers(host: &str) -> Result<Vec<String>, MongoError> {
    let mut servers = Vec::new();
    for (server, port) in services(&format!("_mongodb._tcp.{host}")).await? {
        let server = server.trim_end_matches('.').to_ascii_lowercase();
        if !is_in_domain_of(&server, host) {
            return Err(MongoError::ForeignServer(server));
        }
        servers.push(format!("{server}:{port}"));
    }
    Ok(servers)
}

/// Returns the `authSource` in the host's TXT record, if it has one.
///
/// # Errors
/// If the lookup fails.
pub(super) async fn find_auth_source(host: &str) -> Result<Option<String>, MongoError> {
    let resolver = DnsResolver::of_system()?;
    let records = resolver.records(host, RecordType::TXT).await?;
    Ok(records.iter().find_map(|record| match record {
        RData::TXT(options) => auth_source_in(&options.to_string()).map(str::to_owned),
        _ => None,
    }))
}

/// DNS is not authenticated, so a record must not direct the credentials to another domain.
fn is_in_domain_of(server: &str, host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let domain = match host.split_once('.') {
        Some((_, parent)) if parent.contains('.') => parent,
        _ => &host,
    };
    server.ends_with(&format!(".{domain}"))
}

fn auth_source_in(options: &str) -> Option<&str> {
    let mut options = options.split('&').filter_map(|pair| pair.split_once('='));
    let (_, source) = options.find(|(name, _)| name.eq_ignore_ascii_case("authSource"))?;
    Some(source)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_must_be_in_the_domain_of_the_host() {
        for (server, host, expected) in [
            ("a.corp.test", "db.corp.test", true),
            ("a.b.corp.test", "DB.Corp.test.", true),
            ("a.corp.test", "corp.test", true),
            ("corp.test", "db.corp.test", false),
            ("a.othercorp.test", "db.corp.test", false),
            ("a.other.test", "corp.test", false),
        ] {
            assert_eq!(is_in_domain_of(server, host), expected, "{server} {host}");
        }
    }

    #[test]
    fn txt_record_may_name_the_auth_source() {
        let options = "replicaSet=rs&authsource=users";
        assert_eq!(auth_source_in(options), Some("users"));
        assert_eq!(auth_source_in("replicaSet=rs"), None);
    }
}
