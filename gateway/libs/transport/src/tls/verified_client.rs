//! The names in a verified client certificate.

use std::sync::Arc;

use x509_parser::{extensions::GeneralName, x509::AttributeTypeAndValue};

/// The values of each name field in a client certificate that a configured CA has signed.
/// Requests have it as an extension, inside an `Arc`.
#[derive(Debug, Default)]
pub struct VerifiedClient {
    /// The subject's CN.
    pub common_name: Vec<String>,
    /// The subject's O.
    pub organization: Vec<String>,
    /// The subject's OU.
    pub organizational_unit: Vec<String>,
    /// The subject alternative name of type DNS.
    pub dns_name: Vec<String>,
    /// The subject alternative name of type URI, such as a SPIFFE ID.
    pub uri: Vec<String>,
}

impl VerifiedClient {
    pub(super) fn new(der: &[u8]) -> Arc<Self> {
        let Ok((_, certificate)) = x509_parser::parse_x509_certificate(der) else {
            return Arc::default();
        };

        let subject = certificate.subject();
        let text =
            |value: &AttributeTypeAndValue<'_>| value.as_str().unwrap_or_default().to_owned();
        let mut client = Self {
            common_name: subject.iter_common_name().map(text).collect(),
            organization: subject.iter_organization().map(text).collect(),
            organizational_unit: subject.iter_organizational_unit().map(text).collect(),
            ..Self::default()
        };

        let extension = certificate.subject_alternative_name().ok().flatten();
        for name in extension
            .iter()
            .flat_map(|names| &names.value.general_names)
        {
            let (field, value) = match name {
                GeneralName::DNSName(value) => (&mut client.dns_name, value),
                GeneralName::URI(value) => (&mut client.uri, value),
                _ => continue,
            };
            field.push((*value).to_owned());
        }
        Arc::new(client)
    }
}
