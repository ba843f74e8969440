//! Keeps the header that names the tenant available to an exporter that is configured to forward it
//! only after the data was queued.

use crate::{
    batch::{RequestMetadata, Tenant},
    net::tenant::TENANT_HEADER,
};

/// The client headers to store with a record: those that the exporter forwards now, and any custom
/// header that names the tenant. The standard tenant header follows from the queue's name.
pub(super) fn for_record(
    client: &RequestMetadata,
    tenant: &Tenant,
    forwarded: &[String],
) -> RequestMetadata {
    let is_kept = |(name, value): &(&str, &str)| {
        let names_tenant = !value.is_empty() && *value == tenant.as_str();
        contains(forwarded, name) || names_tenant && TENANT_HEADER != *name
    };
    let kept = client.iter().filter(is_kept);
    RequestMetadata::new(kept.map(|(name, value)| (name.to_owned(), value.to_owned())))
}

/// The client headers for a request: those of the `stored` ones that the exporter forwards, plus the
/// standard tenant header if it is forwarded and missing.
pub(super) fn for_request(
    stored: &RequestMetadata,
    tenant: &Tenant,
    forwarded: &[String],
) -> RequestMetadata {
    let (headers, name) = (stored.only(forwarded), TENANT_HEADER);
    let is_missing =
        contains(forwarded, name.as_str()) && headers.values(name.as_str()).next().is_none();
    if !is_missing || tenant.as_str().is_empty() {
        return headers;
    }
    let pairs = headers.iter().chain([(name.as_str(), tenant.as_str())]);
    RequestMetadata::new(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
}

fn contains(names: &[String], name: &str) -> bool {
    names.iter().any(|other| other.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_header_can_be_forwarded_after_the_data_was_queued() {
        let tenant = Tenant::new("shop").unwrap();
        for header in ["x-scope-orgid", "x-team"] {
            let sent = [(header, "shop"), ("authorization", "secret")];
            let client =
                RequestMetadata::new(sent.map(|(name, value)| (name.into(), value.into())));
            let stored = for_record(&client, &tenant, &[]);
            assert!(stored.values("authorization").next().is_none());
            assert!(for_request(&stored, &tenant, &[]).is_empty());
            let headers = for_request(&stored, &tenant, &[header.to_uppercase()]);
            assert_eq!(headers.iter().collect::<Vec<_>>(), [(header, "shop")]);
        }
    }
}
