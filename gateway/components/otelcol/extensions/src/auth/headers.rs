//! Sets request headers to fixed values, or to values from the client's original request.
//!
//! ```alloy
//! otelcol.auth.headers "tenant" {
//!     header {
//!         key   = "X-Scope-OrgID"
//!         value = "shop"
//!     }
//! }
//!
//! otelcol.exporter.otlphttp "default" {
//!     client {
//!         endpoint = "https://otlp.example"
//!         auth     = otelcol.auth.headers.tenant.handler
//!     }
//! }
//! ```

use std::sync::Arc;

use engine::{
    batch::RequestMetadata,
    graph::{self, ComponentContext, ComponentError, TenantRole},
};
use http::{HeaderMap, HeaderName, HeaderValue};
use otelcol_shared::{
    DebugMetrics,
    handler::{AuthHandler, ClientAuth, ClientAuthError, HandlerExports, attribute_key},
};
use support::ArgumentError;
use syntax::OptionalSecret;

/// The arguments of `otelcol.auth.headers`. Headers are applied in order.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// A header to set.
    #[block(name = "header")]
    headers: Vec<HeaderBlock>,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// A header, with exactly one source for its value.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct HeaderBlock {
    /// The name of the header.
    #[attr]
    key: String,
    /// The action to perform on the header.
    #[attr(default = HeaderAction::Upsert)]
    action: HeaderAction,
    /// An attribute of the authenticated client. The only one is `username`.
    #[attr]
    from_attribute: Option<String>,
    /// A header or gRPC metadata key of the client's request. The receiver must set
    /// `include_metadata = true`.
    #[attr]
    from_context: Option<String>,
    /// A fixed value.
    #[attr]
    value: Option<OptionalSecret>,
}

/// An action on a header.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
#[keyword(any_case)]
pub enum HeaderAction {
    /// Adds the header if it is missing.
    #[keyword("insert")]
    Insert,
    /// Replaces the header if it is present.
    #[keyword("update")]
    Update,
    /// Adds or replaces the header.
    #[keyword("upsert")]
    Upsert,
    /// Removes the header.
    #[keyword("delete")]
    Delete,
}

impl HeaderBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if HeaderName::from_bytes(self.key.as_bytes()).is_err() {
            return Err(ArgumentError::new(
                "key",
                format!("is not a valid header name: {:?}", self.key),
            ));
        }
        let sources = [
            self.value.is_some(),
            self.from_context.is_some(),
            self.from_attribute.is_some(),
        ];
        match sources.iter().filter(|given| **given).count() {
            1 => {}
            0 => {
                let reason = "needs one of value, from_context and from_attribute";
                return Err(ArgumentError::new("key", reason));
            }
            _ => {
                let reason = "takes only one of value, from_context and from_attribute";
                return Err(ArgumentError::new("key", reason));
            }
        }
        if self.from_attribute.as_deref() == Some("raw") {
            let reason = "must not be \"raw\": the client's credentials would be written to disk with \
                          its data; use \"username\"";
            return Err(ArgumentError::new("from_attribute", reason));
        }
        Ok(())
    }

    fn warnings(&self) -> Option<(&'static str, String)> {
        let name = self.from_attribute.as_deref();
        let name = name.filter(|name| *name != "username")?;
        let reason = format!(
            "is {name:?}, but no receiver provides this auth attribute, so the header is sent \
             empty; otelcol.auth.basic provides only \"username\""
        );
        Some(("from_attribute", reason))
    }
}

/// Exports the handler.
#[derive(Debug)]
pub struct Component {
    handler: AuthHandler,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = HandlerExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let setter = HeaderSetter::new(&arguments)?;
        Ok(Self {
            handler: AuthHandler::auth(ctx.id(), Some(Arc::new(setter)), None),
        })
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        // A backend can expect the tenant in any header, so each value from the client counts.
        let sets_tenant = |header: &HeaderBlock| {
            header.action != HeaderAction::Delete
                && (header.value.is_none() || header.key.eq_ignore_ascii_case("x-scope-orgid"))
        };
        if arguments.headers.iter().any(sets_tenant) {
            TenantRole::SetsHeader
        } else {
            TenantRole::Neutral
        }
    }

    fn exports(&self) -> HandlerExports {
        HandlerExports {
            handler: self.handler.clone(),
        }
    }
}

struct HeaderSetter(Vec<HeaderRule>);

struct HeaderRule {
    name: HeaderName,
    action: HeaderAction,
    source: HeaderSource,
}

enum HeaderSource {
    Fixed(HeaderValue),
    Metadata(String),
}

impl HeaderSetter {
    fn new(arguments: &Arguments) -> Result<Self, String> {
        arguments
            .headers
            .iter()
            .map(HeaderRule::new)
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

impl HeaderRule {
    fn new(header: &HeaderBlock) -> Result<Self, String> {
        let name = HeaderName::from_bytes(header.key.as_bytes())
            .map_err(|_| format!("{:?} is not a valid header name", header.key))?;
        let source = match (&header.value, &header.from_context, &header.from_attribute) {
            (Some(value), ..) => {
                let mut fixed = HeaderValue::from_str(value.expose()).map_err(|_| {
                    format!("the value of header {name} contains an invalid character")
                })?;
                fixed.set_sensitive(value.is_secret);
                HeaderSource::Fixed(fixed)
            }
            (_, Some(key), _) => HeaderSource::Metadata(key.to_ascii_lowercase()),
            (_, _, attribute) => {
                HeaderSource::Metadata(attribute_key(attribute.as_deref().unwrap_or_default()))
            }
        };
        Ok(Self {
            name,
            action: header.action,
            source,
        })
    }

    fn value(&self, metadata: &RequestMetadata) -> Result<HeaderValue, ClientAuthError> {
        match &self.source {
            HeaderSource::Fixed(value) => Ok(value.clone()),
            // As in the Collector, a missing value is sent as an empty header. A backend that
            // requires a tenant then rejects the request, instead of storing it under another one.
            HeaderSource::Metadata(key) => {
                HeaderValue::from_str(metadata.values(key).next().unwrap_or_default())
                    .map_err(|_| ClientAuthError::Metadata(key.clone()))
            }
        }
    }
}

impl ClientAuth for HeaderSetter {
    fn apply(
        &self,
        metadata: &RequestMetadata,
        headers: &mut HeaderMap,
    ) -> Result<(), ClientAuthError> {
        for rule in &self.0 {
            let there = headers
                .get(&rule.name)
                .is_some_and(|value| !value.is_empty());
            match rule.action {
                HeaderAction::Delete => {
                    headers.remove(&rule.name);
                }
                HeaderAction::Insert if there => {}
                HeaderAction::Update if !there => {}
                HeaderAction::Insert | HeaderAction::Update | HeaderAction::Upsert => {
                    headers.insert(rule.name.clone(), rule.value(metadata)?);
                }
            }
        }
        Ok(())
    }

    fn context_keys(&self) -> Vec<String> {
        let keys = self
            .0
            .iter()
            .filter(|rule| rule.action != HeaderAction::Delete);
        keys.filter_map(|rule| match &rule.source {
            HeaderSource::Metadata(key) => Some(key.clone()),
            HeaderSource::Fixed(_) => None,
        })
        .collect()
    }

    fn is_secret(&self) -> bool {
        let secret = |source: &HeaderSource| matches!(source, HeaderSource::Fixed(value) if value.is_sensitive());
        self.0
            .iter()
            .any(|rule| rule.action != HeaderAction::Delete && secret(&rule.source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header_block(key: &str, action: HeaderAction) -> HeaderBlock {
        let key = key.to_owned();
        let from_context = None;
        HeaderBlock {
            key,
            action,
            from_attribute: None,
            from_context,
            value: None,
        }
    }

    fn header_setter(headers: impl IntoIterator<Item = HeaderBlock>) -> HeaderSetter {
        let headers = headers.into_iter().collect();
        HeaderSetter::new(&Arguments {
            headers,
            debug_metrics: None,
        })
        .unwrap()
    }

    #[test]
    fn actions_depend_on_the_existing_header() {
        for (action, missing, present) in [
            (HeaderAction::Insert, Some("new"), Some("old")),
            (HeaderAction::Update, None, Some("new")),
            (HeaderAction::Upsert, Some("new"), Some("new")),
            (HeaderAction::Delete, None, None),
        ] {
            let value = Some(OptionalSecret::plain("new"));
            let setter = header_setter([HeaderBlock {
                value,
                ..header_block("X-Key", action)
            }]);
            let set = |mut headers: HeaderMap| {
                setter
                    .apply(&RequestMetadata::default(), &mut headers)
                    .unwrap();
                headers
                    .get("x-key")
                    .map(|value| value.to_str().unwrap().to_owned())
            };
            assert_eq!(set(HeaderMap::new()).as_deref(), missing, "{action:?}");
            let mut headers = HeaderMap::new();
            headers.insert("x-key", HeaderValue::from_static("old"));
            assert_eq!(set(headers).as_deref(), present, "{action:?}");
        }
    }

    #[test]
    fn values_come_from_the_clients_request() {
        let from_context = Some("Tenant-ID".to_owned());
        let from_attribute = Some("username".to_owned());
        let setter = header_setter([
            HeaderBlock {
                from_context,
                ..header_block("X-Scope-OrgID", HeaderAction::Upsert)
            },
            HeaderBlock {
                from_attribute,
                ..header_block("X-User", HeaderAction::Upsert)
            },
        ]);
        assert_eq!(setter.context_keys(), ["tenant-id", ":auth.username"]);
        assert!(!setter.is_secret());

        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let metadata =
            RequestMetadata::new([pair("tenant-id", "a"), pair(":auth.username", "bob")]);
        let mut headers = HeaderMap::new();
        setter.apply(&metadata, &mut headers).unwrap();
        assert_eq!(
            (&headers["x-scope-orgid"], &headers["x-user"]),
            (
                &HeaderValue::from_static("a"),
                &HeaderValue::from_static("bob"),
            )
        );

        setter
            .apply(&RequestMetadata::default(), &mut headers)
            .unwrap();
        assert_eq!(headers["x-scope-orgid"], "");
    }

    #[test]
    fn a_header_has_one_source() {
        let text = |text: &str| Some(text.to_owned());
        let value = Some(OptionalSecret::secret("v"));
        let good = header_block("X-Key", HeaderAction::Upsert);
        assert_eq!(
            HeaderBlock {
                value: value.clone(),
                ..good.clone()
            }
            .check(),
            Ok(())
        );

        for (bad, field) in [
            (good.clone(), "key"),
            (
                HeaderBlock {
                    value,
                    from_context: text("c"),
                    ..good.clone()
                },
                "key",
            ),
            (
                HeaderBlock {
                    from_attribute: text("raw"),
                    ..good.clone()
                },
                "from_attribute",
            ),
            (
                HeaderBlock {
                    key: "a b".to_owned(),
                    from_context: text("c"),
                    ..good
                },
                "key",
            ),
        ] {
            assert_eq!(bad.check().unwrap_err().argument, field);
        }
    }
}
