//! Computes the Collector's record key for a resource, so that both choose the same partition.

use protos::{Attribute, AttributeValue, Resource};
use xxhash_rust::xxh64::xxh64;

/// Hashes the attributes of a resource, whatever their order.
pub(super) fn hash_resource(resource: Resource<'_>) -> Vec<u8> {
    let mut serialized = Vec::new();
    write_attributes(&mut serialized, resource.attributes().collect());
    if serialized.is_empty() {
        return vec![0; 16];
    }

    let first_half = xxh64(&serialized, 0).to_le_bytes();
    serialized.push(0xf3);
    [first_half, xxh64(&serialized, 0).to_le_bytes()].concat()
}

fn write_attributes(out: &mut Vec<u8>, mut attributes: Vec<Attribute<'_>>) {
    attributes.sort_by_key(|attribute| attribute.key);
    for attribute in attributes {
        write_tagged(out, 0xf4, attribute.key.as_bytes());
        write_value(out, attribute.value);
    }
}

fn write_value(out: &mut Vec<u8>, value: AttributeValue<'_>) {
    match value {
        AttributeValue::Empty => out.push(0xf5),
        AttributeValue::Bytes(bytes) => write_tagged(out, 0xf6, bytes),
        AttributeValue::Text(text) => write_tagged(out, 0xf7, text.as_bytes()),
        AttributeValue::Bool(true) => out.push(0xf8),
        AttributeValue::Bool(false) => out.push(0xf9),
        AttributeValue::Int(number) => write_tagged(out, 0xfa, &number.to_le_bytes()),
        AttributeValue::Double(number) => write_tagged(out, 0xfb, &number.to_le_bytes()),
        AttributeValue::Map(attributes) => {
            out.push(0xfc);
            write_attributes(out, attributes.collect());
            out.push(0xfd);
        }
        AttributeValue::Array(elements) => {
            out.push(0xfe);
            for element in elements {
                write_value(out, element);
            }
            out.push(0xff);
        }
    }
}

fn write_tagged(out: &mut Vec<u8>, tag: u8, content: &[u8]) {
    out.push(tag);
    out.extend_from_slice(content);
}
