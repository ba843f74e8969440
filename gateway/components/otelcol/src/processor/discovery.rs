//! Gives the resources of traces the labels of the targets that sent them.
//!
//! ```alloy
//! otelcol.processor.discovery "hosts" {
//!     targets = [{__address__ = "192.0.2.7", rack = "a"}]
//!
//!     output {
//!         traces = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use engine::{
    batch::{Batch, Consumer, Effects, Refusal},
    discovery::Target,
    graph::{ComponentContext, Port, Processing, Processor},
};
use protos::{
    AttributeValue, Signal, count_items,
    edit::{AttributeList, edit},
};

use super::{
    super::{ConsumerHandle, Output},
    edited::{Edited, rewrite},
};

/// Which targets there are, and how that of a resource is found.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The targets. They are found by the host in `__address__`; of several with one host the last counts.
    /// Labels that begin with `__` do not become attributes.
    #[attr]
    targets: Vec<Target>,
    /// What is done with attributes: `insert` leaves those that are there, `update` changes only these, and
    /// `upsert` does both.
    #[attr(default = Operation::Upsert)]
    operation_type: Operation,
    /// What says the address of who sent the traces; the first that does so counts.
    #[attr(default = ["ip", "net.host.ip", "k8s.pod.ip", "hostname", "connection"])]
    pod_associations: Vec<Association>,
    /// Where traces go.
    #[block]
    output: Output,
}

/// What is done with an attribute.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// It is added where it is missing.
    #[keyword("insert")]
    Insert,
    /// It is changed where it is there.
    #[keyword("update")]
    Update,
    /// It gets its value in any case.
    #[keyword("upsert")]
    Upsert,
}

/// What says an address.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Association {
    /// The attribute `ip`.
    #[keyword("ip")]
    Ip,
    /// The attribute `net.host.ip`.
    #[keyword("net.host.ip")]
    NetHostIp,
    /// The attribute `k8s.pod.ip`.
    #[keyword("k8s.pod.ip")]
    PodIp,
    /// The attribute `host.name`, if it is an address.
    #[keyword("hostname")]
    Hostname,
    /// The connection that the traces came over.
    #[keyword("connection")]
    Connection,
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes traces.
    #[attr]
    input: ConsumerHandle,
}

/// Adds labels and hands the traces on.
pub type Component = Processing<Labels>;

impl Processor for Labels {
    type Arguments = Arguments;
    type Exports = Exports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, String> {
        Ok(Self::of(&arguments, ctx.id()))
    }

    fn exports(&self, input: Arc<Port>) -> Exports {
        Exports {
            input: ConsumerHandle(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        ctx: &ComponentContext,
        _: &mut Effects,
    ) -> Result<(), Refusal> {
        if batch.signal() != Signal::Traces.into() {
            let message = format!("{} takes traces, and no {}", ctx.id(), batch.signal());
            return Err(Refusal::invalid("unsupported", message));
        }
        let client = batch.context.client;
        rewrite(batch, ctx, |signal, body| {
            let body = self.add(body, client)?;
            let items = count_items(signal, &body);
            Some(Edited { body, items })
        })
    }
}

/// The labels of targets by their hosts.
#[derive(Debug)]
pub struct Labels {
    targets: HashMap<String, Target>,
    operation: Operation,
    associations: Vec<Association>,
}

impl Labels {
    fn of(arguments: &Arguments, component: &str) -> Self {
        let mut targets = HashMap::new();
        for target in &arguments.targets {
            match target.get("__address__") {
                Some(address) => {
                    targets.insert(host(address), target.clone());
                }
                None => tracing::warn!(component, ?target, "a target has no address"),
            }
        }
        Self {
            targets,
            operation: arguments.operation_type,
            associations: arguments.pod_associations.clone(),
        }
    }

    /// The request with labels, or none if it stays as it is.
    fn add(&self, body: &[u8], client: Option<IpAddr>) -> Option<Vec<u8>> {
        edit(Signal::Traces, body, |resource| {
            resource.attributes(|list| {
                let address = self.address(list, client);
                let Some(target) = address.and_then(|address| self.targets.get(&address)) else {
                    return;
                };
                let labels = target.iter().filter(|(name, _)| !name.starts_with("__"));
                for (name, value) in labels {
                    let is_there = list.get(name).is_some();
                    if match self.operation {
                        Operation::Insert => !is_there,
                        Operation::Update => is_there,
                        Operation::Upsert => true,
                    } {
                        list.set(name, value.into());
                    }
                }
            });
        })
    }

    fn address(&self, list: &AttributeList<'_>, client: Option<IpAddr>) -> Option<String> {
        let text = |key: &str| match list.get(key)?.view() {
            AttributeValue::Text(text) if !text.is_empty() => Some(text.to_owned()),
            _ => None,
        };
        self.associations.iter().find_map(|association| {
            let found = match association {
                Association::Ip => text("ip"),
                Association::NetHostIp => text("net.host.ip"),
                Association::PodIp => text("k8s.pod.ip"),
                Association::Hostname => {
                    text("host.name").filter(|name| name.parse::<IpAddr>().is_ok())
                }
                Association::Connection => client.map(|client| client.to_canonical().to_string()),
            };
            found.map(|found| canonical(&found))
        })
    }
}

/// The host of an address, which may have a port.
fn host(address: &str) -> String {
    if address.parse::<IpAddr>().is_ok() {
        return canonical(address);
    }
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    canonical(host.trim_start_matches('[').trim_end_matches(']'))
}

/// An address as there is one way to write it; a name stays as it is.
fn canonical(host: &str) -> String {
    let address = host.parse::<IpAddr>();
    address.map_or_else(
        |_| host.to_owned(),
        |address| address.to_canonical().to_string(),
    )
}

#[cfg(test)]
mod tests {
    use common::testing::decode;
    use protos::otlp::{
        ExportTraceServiceRequest, Message as _,
        common::v1::{AnyValue, KeyValue, any_value::Value},
        resource::v1::Resource,
        trace::v1::ResourceSpans,
    };

    use super::*;

    /// The attributes of a resource with these, as text.
    fn labelled(arguments: &str, attributes: &[(&str, &str)], client: Option<&str>) -> String {
        let targets = "targets = [\n{\"__address__\" = \"1.1.1.1:80\", \"__meta_x\" = \"y\", \"key\" = \
                       \"new\"},\n{\"__address__\" = \"[fd00::1]:80\", \"key\" = \"six\"},\n{\"job\" = \
                       \"nowhere\"},\n]";
        let arguments: Arguments =
            decode(&format!("{targets}\n{arguments}\noutput {{ }}")).unwrap();
        let attributes = attributes.iter().map(|(key, value)| KeyValue {
            key: (*key).to_owned(),
            value: Some(AnyValue {
                value: Some(Value::StringValue((*value).to_owned())),
            }),
            ..KeyValue::default()
        });
        let request = ExportTraceServiceRequest {
            resource_spans: vec![ResourceSpans {
                resource: Some(Resource {
                    attributes: attributes.collect(),
                    ..Resource::default()
                }),
                ..ResourceSpans::default()
            }],
        };
        let body = request.encode_to_vec();
        let client = client.map(|client| client.parse().unwrap());
        let labelled = Labels::of(&arguments, "x")
            .add(&body, client)
            .unwrap_or(body);
        let labelled = ExportTraceServiceRequest::decode(&*labelled).unwrap();
        let resource = labelled.resource_spans[0]
            .resource
            .clone()
            .unwrap_or_default();
        let found = resource.attributes.into_iter().map(|found| {
            let Some(Value::StringValue(text)) = found.value.unwrap().value else {
                panic!("{}", found.key);
            };
            format!("{}={text}", found.key)
        });
        found.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn attributes_are_added_or_changed() {
        let old = [("key", "old"), ("net.host.ip", "1.1.1.1")];
        let new = [("net.host.ip", "1.1.1.1")];
        for (operation, changed, added) in [
            ("upsert", "new", " key=new"),
            ("update", "new", ""),
            ("insert", "old", " key=new"),
        ] {
            let operation = format!("operation_type = \"{operation}\"");
            let expected = format!("key={changed} net.host.ip=1.1.1.1");
            assert_eq!(labelled(&operation, &old, None), expected, "{operation}");
            let expected = format!("net.host.ip=1.1.1.1{added}");
            assert_eq!(labelled(&operation, &new, None), expected, "{operation}");
        }
        assert!(decode::<Arguments>("targets = []\noperation_type = \"x\"\noutput { }").is_err());
    }

    #[test]
    fn senders_are_found_by_what_says_their_address_first() {
        let there = " key=new";
        for (attributes, client, expected) in [
            (&[][..], Some("1.1.1.1"), "key=new"),
            (&[], Some("::ffff:1.1.1.1"), "key=new"),
            (&[], Some("fd00::1"), "key=six"),
            (&[], None, ""),
            (&[("ip", "1.1.1.1")], Some("2.2.2.2"), there),
            (&[("k8s.pod.ip", "1.1.1.1")], None, there),
            (&[("host.name", "1.1.1.1")], None, there),
            (
                &[("host.name", "web"), ("ip", "3.3.3.3")],
                Some("1.1.1.1"),
                "",
            ),
        ] {
            let before: Vec<String> = attributes
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
            let expected = before.join(" ") + expected;
            assert_eq!(labelled("", attributes, client), expected);
        }
        let by_name = "pod_associations = [\"hostname\", \"net.host.ip\"]";
        let both = [("net.host.ip", "3.3.3.3"), ("host.name", "1.1.1.1")];
        assert!(labelled(by_name, &both, None).ends_with(there));
        assert_eq!(labelled(by_name, &[("ip", "1.1.1.1")], None), "ip=1.1.1.1");
    }
}
