//! Writes the tenant into the data, for backends that have no tenant header.

use std::time::Duration;

use engine::{
    batch::{MemoryBudget, WorkingMemory},
    delivery::{
        AddressScope, BackendAddress, DeliveryVerdict, Destination, ExportRequest, SendFuture,
    },
    graph::ComponentError,
};
use protos::{Signal, edit::edit_metered};
use serde_json::Value as Json;

use crate::{
    item::{ItemContext, working_memory},
    outcomes::not_translated,
    queued::DeliveryBlocks,
};

/// Makes `field` of a finished document hold the tenant wherever it occurs. Backends treat
/// `{"a.b": 1}` and `{"a": {"b": 1}}` as one field, so a client could otherwise set it through an
/// attribute with another name.
pub(crate) fn enforce_tenant(
    document: &mut Json,
    field: &str,
    context: &ItemContext<'_>,
    delivery: &DeliveryBlocks,
) {
    if !delivery.tenant_attribute.is_empty() {
        overwrite_field(
            document,
            field,
            context.resource.get(&delivery.tenant_attribute),
        );
    }
}

/// Replaces each dotted or nested form of a field, including its subfields, or removes them all.
fn overwrite_field(document: &mut Json, field: &str, value: Option<&Json>) {
    match document {
        Json::Array(elements) => {
            for element in elements {
                overwrite_field(element, field, value);
            }
        }
        Json::Object(members) => {
            let mut is_present = false;
            members.retain(|name, member| {
                if let Some(rest) = strip_parent(field, name) {
                    overwrite_field(member, rest, value);
                }
                let is_field = name == field || strip_parent(name, field).is_some();
                is_present |= is_field;
                // The field keeps its position in the document.
                !is_field || (name == field && value.is_some())
            });

            if is_present && let Some(value) = value {
                members.insert(field.to_owned(), value.clone());
            }
        }
        _ => {}
    }
}

fn strip_parent<'a>(field: &'a str, parent: &str) -> Option<&'a str> {
    field.strip_prefix(parent)?.strip_prefix('.')
}

/// Sets a resource attribute to the tenant.
pub(crate) struct TenantTagger {
    pub(crate) attribute: String,
    pub(crate) budget: MemoryBudget,
}

impl TenantTagger {
    /// Edits the request, and returns the charge for its new body.
    pub(crate) fn tag(
        &self,
        request: &mut ExportRequest,
    ) -> Result<WorkingMemory, DeliveryVerdict> {
        let signal = request.otlp()?;
        let mut memory = working_memory(&self.budget, request);
        let key = self.attribute.as_str();
        let tenant = request.tenant.bare_name();
        let edited = edit_metered(signal, &request.frame.bytes, &mut memory, |resource| {
            resource.attributes(|list| {
                list.retain(|other| other != key);
                if !tenant.is_empty() {
                    list.set(key, tenant.into());
                }
            });
            // Several exporters prefer the attribute of a scope or an item to the resource's.
            resource.each(&mut |scope| {
                scope.attributes(|list| list.retain(|other| other != key));
                scope.each(&mut |item| {
                    if signal != Signal::Metrics {
                        item.attributes(|list| list.retain(|other| other != key));
                    }
                    item.each(&mut |part| {
                        part.attributes(|list| list.retain(|other| other != key))
                    });
                });
            });
        });

        memory.check().map_err(not_translated)?;
        if let Some(body) = edited {
            request.frame.plain_length = body.len() as u64;
            request.frame.bytes = body.into();
        }
        Ok(memory)
    }
}

/// Tags each request before it is sent. It runs after the queue, so it also applies to data that was
/// moved from another exporter.
pub(crate) struct TaggingDestination {
    pub(crate) tagger: TenantTagger,
    pub(crate) backend: Box<dyn Destination>,
}

impl Destination for TaggingDestination {
    fn address(&self) -> BackendAddress {
        let mut address = self.backend.address();
        address.set(
            AddressScope::Tenant,
            "tenant_attribute",
            &self.tagger.attribute,
        );
        address
    }

    fn url(&self, signal: engine::batch::Signal) -> Option<&http::Uri> {
        self.backend.url(signal)
    }

    fn send(&self, mut request: ExportRequest) -> SendFuture<'_> {
        Box::pin(async move {
            match self.tagger.tag(&mut request) {
                Ok(_memory) => self.backend.send(request).await,
                Err(verdict) => verdict,
            }
        })
    }

    fn ready(&self) -> Result<(), ComponentError> {
        self.backend.ready()
    }

    fn timeout(&self) -> Option<Duration> {
        self.backend.timeout()
    }
}
