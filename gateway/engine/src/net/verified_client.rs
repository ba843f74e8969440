//! The names in a verified client certificate.

use std::sync::Arc;

use x509_parser::{extensions::GeneralName, x509::AttributeTypeAndValue};

/// The first value of each name field in a client certificate that a configured CA has signed.
/// Requests have it as an extension, inside an `Arc`.
#[derive(Debug, Default)]
pub struct VerifiedClient {
    /// The subject's CN.
    pub common_name: Option<String>,
    /// The subject's O.
    pub organization: Option<String>,
    /// The subject's OU.
    pub organizational_unit: Option<String>,
    /// The subject alternative name of type DNS.
    pub dns_name: Option<String>,
    /// The subject alternative name of type URI, such as a SPIFFE ID.
    pub uri: Option<String>,
}

impl VerifiedClient {
    pub(super) fn new(der: &[u8]) -> Arc<Self> {
        let Ok((_, certificate)) = x509_parser::parse_x509_certificate(der) else {
            return Arc::default();
        };
        let subject = certificate.subject();
        let text =
            |value: Option<&AttributeTypeAndValue<'_>>| value?.as_str().ok().map(str::to_owned);
        let mut client = Self {
            common_name: text(subject.iter_common_name().next()),
            organization: text(subject.iter_organization().next()),
            organizational_unit: text(subject.iter_organizational_unit().next()),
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
            field.get_or_insert_with(|| (*value).to_owned());
        }
        Arc::new(client)
    }
}
