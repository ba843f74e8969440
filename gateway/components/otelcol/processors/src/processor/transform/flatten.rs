//! Gives each log record its own resource and scope, and merges the equal ones again.

use indexmap::IndexMap;
use protos::{Fields, MemoryMeter, resources, write};

/// Field numbers of a request's resources, and of a resource's scopes and a scope's records.
const RESOURCES: u32 = 1;
const CHILDREN: u32 = 2;

/// The memory of a record's framing and of its entries in the maps of [`regroup`].
const RECORD_OVERHEAD_BYTES: usize = 256;

/// Encodes a resource or scope without its children.
fn encode_header(fields: Fields<'_>) -> Vec<u8> {
    let mut header = Vec::new();
    for field in fields.filter(|field| field.number != CHILDREN) {
        header.extend_from_slice(field.raw);
    }
    header
}

/// Returns `None` if the meter denies the memory.
pub(super) fn flatten(body: &[u8], meter: &mut dyn MemoryMeter) -> Option<Vec<u8>> {
    let mut request = Vec::new();
    for resource in resources(body) {
        let resource_header = encode_header(resource.fields());
        for scope in resource.scopes() {
            let scope_header = encode_header(scope.fields());
            for record in scope.entries() {
                let bytes = resource_header.len() + scope_header.len() + record.len();
                if !meter.charge(bytes + RECORD_OVERHEAD_BYTES) {
                    return None;
                }
                write::nested(&mut request, RESOURCES, |out| {
                    out.extend_from_slice(&resource_header);
                    write_scope(out, &scope_header, &[record]);
                });
            }
        }
    }
    Some(request)
}

/// Returns `None` if the meter denies the memory.
pub(super) fn regroup(body: &[u8], meter: &mut dyn MemoryMeter) -> Option<Vec<u8>> {
    type ByHeader<T> = IndexMap<Vec<u8>, T>;

    // The headers are copied into the maps, and everything into the result.
    if !meter.charge(2 * body.len()) {
        return None;
    }
    let mut groups: ByHeader<ByHeader<Vec<&[u8]>>> = IndexMap::new();
    for resource in resources(body) {
        let scopes = groups.entry(encode_header(resource.fields())).or_default();
        for scope in resource.scopes() {
            let records = scopes.entry(encode_header(scope.fields())).or_default();
            records.extend(scope.entries());
        }
    }

    let mut request = Vec::new();
    for (resource_header, scopes) in &groups {
        write::nested(&mut request, RESOURCES, |out| {
            out.extend_from_slice(resource_header);
            for (scope_header, records) in scopes {
                write_scope(out, scope_header, records);
            }
        });
    }
    Some(request)
}

fn write_scope(resource: &mut Vec<u8>, header: &[u8], records: &[&[u8]]) {
    write::nested(resource, CHILDREN, |out| {
        out.extend_from_slice(header);
        for record in records {
            write::bytes(out, CHILDREN, record);
        }
    });
}
