//! Keeps the header that names the tenant available to an exporter that is configured to forward it
//! only after the data was queued.

use crate::{
    batch::{RequestMetadata, Tenant},
    net::tenant::TENANT_HEADER,
};

/// The client headers to store with a record: those that the exporter forwards now, and any custom
/// header that names the tenant. The standard tenant header follows from the queue's name,
/// unless the tenant is local.
pub(super) fn for_record(
    client: &RequestMetadata,
    tenant: &Tenant,
    forwarded: &[String],
) -> RequestMetadata {
    client.filter(|name, value| {
        let names_tenant = if TENANT_HEADER == name {
            tenant.is_local()
        } else {
            !value.is_empty() && value == tenant.bare_name()
        };
        names_tenant || contains_ignoring_case(forwarded, name)
    })
}

/// The client headers that the exporter forwards with a request.
pub(super) fn for_request(
    stored: &RequestMetadata,
    tenant: &Tenant,
    forwarded: &[String],
) -> RequestMetadata {
    let pairs = stored
        .resolve(tenant)
        .filter(|(name, _)| contains_ignoring_case(forwarded, name));
    RequestMetadata::new(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
}

fn contains_ignoring_case(names: &[String], name: &str) -> bool {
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
