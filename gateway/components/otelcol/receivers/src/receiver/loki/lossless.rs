//! The lossless layout, which has one resource for each stream. Labels and structured metadata are
//! in different lists, so their names cannot collide.

use bytes::Bytes;
use engine::batch::{BatchContext, LokiPayload, OtlpPayload, TENANT_LABEL, TenantSource};
use otelcol_shared::loki_records::{LOSSLESS_LABELS, LOSSLESS_SCOPE};
use protos::{
    MemoryMeter, Signal,
    otlp::{
        Message,
        common::v1::{AnyValue, ArrayValue, InstrumentationScope, KeyValue, any_value::Value},
        resource::v1::Resource,
    },
    write,
};

use super::{INNER, RECORD_COPIES, RESOURCES, log_record, text_attribute, text_value};

/// The field number of the resource in `ResourceLogs`, and of the scope in `ScopeLogs`.
const IDENTITY: u32 = 1;

/// Converts all streams to one request. The result is incomplete if `meter` refuses a charge.
pub(super) fn translate_streams(
    loki: &LokiPayload,
    context: &BatchContext,
    now: fn() -> u64,
    meter: &mut dyn MemoryMeter,
) -> OtlpPayload {
    // In `loki.write`, a login outranks `tenant_id` as the label does, but an archive has no logins.
    let has_login = context.metadata.has_tenant_from(TenantSource::Login);
    let login_tenant = context.tenant.header_value().filter(|_| has_login);

    let mut request = Vec::new();
    'streams: for stream in loki.streams() {
        let mut labels: Vec<(&str, &str)> = stream.labels.iter().collect();
        if stream.labels.get(TENANT_LABEL).is_none() {
            labels.extend(login_tenant.map(|tenant| (TENANT_LABEL, tenant)));
        }
        let (resource, scope) = encode_identity(&labels);
        if !meter.charge(RECORD_COPIES * (resource.len() + scope.len())) {
            break;
        }

        let mut scope_logs = Vec::new();
        write::bytes(&mut scope_logs, IDENTITY, &scope);
        for entry in &stream.entries {
            let metadata = entry.metadata.iter();
            let attributes = metadata.map(|(name, value)| text_attribute(name, value));
            let record = log_record(entry, attributes.collect(), now()).encode_to_vec();
            if !meter.charge(RECORD_COPIES * record.len()) {
                break 'streams;
            }
            write::bytes(&mut scope_logs, INNER, &record);
        }

        let mut resource_logs = Vec::new();
        write::bytes(&mut resource_logs, IDENTITY, &resource);
        write::bytes(&mut resource_logs, INNER, &scope_logs);
        write::bytes(&mut request, RESOURCES, &resource_logs);
    }
    OtlpPayload::plain(Signal::Logs, loki.entries(), Bytes::from(request))
}

/// Encodes the resource and the scope of a stream.
fn encode_identity(labels: &[(&str, &str)]) -> (Vec<u8>, Vec<u8>) {
    let attributes = labels
        .iter()
        .map(|(name, value)| text_attribute(name, value));
    let resource = Resource {
        attributes: attributes.collect(),
        ..Resource::default()
    };
    let names = ArrayValue {
        values: labels.iter().map(|(name, _)| text_value(name)).collect(),
    };
    let scope = InstrumentationScope {
        name: LOSSLESS_SCOPE.to_owned(),
        attributes: vec![KeyValue {
            key: LOSSLESS_LABELS.to_owned(),
            value: Some(AnyValue {
                value: Some(Value::ArrayValue(names)),
            }),
            ..KeyValue::default()
        }],
        ..InstrumentationScope::default()
    };
    (resource.encode_to_vec(), scope.encode_to_vec())
}
