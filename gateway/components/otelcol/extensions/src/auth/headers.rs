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
    delivery::BackendAddress,
    graph::{self, ComponentContext, ComponentError, TenantRole},
};
use http::{HeaderMap, HeaderName, HeaderValue};
use otelcol_shared::{
    DebugMetrics,
    handler::{
        AuthHandler, ClientAuth, ClientAuthError, HandlerExports, RequestSigner, attribute_key,
    },
};
use support::ArgumentError;
use syntax::OptionalSecret;

use super::reloadable_value::ReloadableValue;

/// The arguments of `otelcol.auth.headers`. Headers are applied in order.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The handler of another `otelcol.auth` component, which adds its credentials before these
    /// headers are applied. Specific to Corten.
    #[attr]
    additional_auth: Option<AuthHandler>,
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
    /// An attribute of the authenticated client: `username`, or from `otelcol.auth.oidc`,
    /// `subject`, `membership` or `claims.NAME`. Only the first value of a list is sent.
    #[attr]
    from_attribute: Option<String>,
    /// A header or gRPC metadata key of the client's request. The receiver must set
    /// `include_metadata = true`.
    #[attr]
    from_context: Option<String>,
    /// A fixed value.
    #[attr]
    value: Option<OptionalSecret>,
    /// Path of a file that contains the value, and is read again when it changes. Specific to Corten.
    #[attr(file)]
    value_file: Option<String>,
    /// The value to send if that of `from_context` or `from_attribute` is missing or empty. Specific
    /// to Corten.
    #[attr]
    default_value: Option<OptionalSecret>,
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
            self.value_file
                .as_ref()
                .is_some_and(|path| !path.is_empty()),
            self.from_context.is_some(),
            self.from_attribute.is_some(),
        ];
        match sources.iter().filter(|given| **given).count() {
            1 => {}
            0 => {
                let reason = "needs one of value, value_file, from_context and from_attribute";
                return Err(ArgumentError::new("key", reason));
            }
            _ => {
                let reason = "takes only one of value, value_file, from_context and from_attribute";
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

    fn is_from_client(&self) -> bool {
        self.from_context.is_some() || self.from_attribute.is_some()
    }

    fn warnings(&self) -> Option<(&'static str, String)> {
        if self.default_value.is_some() && !self.is_from_client() {
            let reason = "has no effect without from_context or from_attribute";
            return Some(("default_value", reason.to_owned()));
        }

        let name = self.from_attribute.as_deref()?;
        if matches!(name, "username" | "subject" | "membership") || name.starts_with("claims.") {
            return None;
        }
        let reason = format!(
            "is {name:?}, but no receiver provides this auth attribute, so the header is sent \
             empty; use \"username\", \"subject\", \"membership\" or \"claims.NAME\""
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
                && (header.is_from_client() || header.key.eq_ignore_ascii_case("x-scope-orgid"))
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

struct HeaderSetter {
    additional_auth: Option<Arc<dyn ClientAuth>>,
    rules: Vec<HeaderRule>,
}

struct HeaderRule {
    name: HeaderName,
    action: HeaderAction,
    source: HeaderSource,
}

enum HeaderSource {
    Fixed(HeaderValue),
    File(ReloadableValue),
    Metadata { key: String, default: HeaderValue },
}

impl HeaderSetter {
    fn new(arguments: &Arguments) -> Result<Self, ComponentError> {
        Ok(Self {
            additional_auth: arguments
                .additional_auth
                .as_ref()
                .map(AuthHandler::client)
                .transpose()?,
            rules: arguments
                .headers
                .iter()
                .map(HeaderRule::new)
                .collect::<Result<Vec<_>, String>>()?,
        })
    }
}

fn parse_value(name: &HeaderName, text: &OptionalSecret) -> Result<HeaderValue, String> {
    let mut value = HeaderValue::from_str(super::trim_credential(text.expose()))
        .map_err(|_| format!("the value of header {name} contains an invalid character"))?;
    value.set_sensitive(text.is_secret);
    Ok(value)
}

impl HeaderRule {
    fn new(header: &HeaderBlock) -> Result<Self, String> {
        let name = HeaderName::from_bytes(header.key.as_bytes())
            .map_err(|_| format!("{:?} is not a valid header name", header.key))?;

        let source = if let Some(value) = &header.value {
            HeaderSource::Fixed(parse_value(&name, value)?)
        } else if let Some(file) = ReloadableValue::new(header.value_file.as_ref(), None) {
            HeaderSource::File(file)
        } else {
            let key = match &header.from_context {
                Some(key) => key.to_ascii_lowercase(),
                None => attribute_key(header.from_attribute.as_deref().unwrap_or_default()),
            };
            let default = match &header.default_value {
                Some(value) => parse_value(&name, value)?,
                // As in the Collector. A backend that requires a tenant then rejects the request,
                // instead of storing it under another one.
                None => HeaderValue::from_static(""),
            };
            HeaderSource::Metadata { key, default }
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
            HeaderSource::File(file) => {
                let mut value = HeaderValue::try_from(file.get()?).map_err(|_| {
                    let message =
                        format!("value_file of {} is not a valid header value", self.name);
                    ClientAuthError::Token(message.into())
                })?;
                value.set_sensitive(true);
                Ok(value)
            }
            HeaderSource::Metadata { key, default } => match metadata.values(key).next() {
                None | Some("") => Ok(default.clone()),
                Some(text) => {
                    HeaderValue::from_str(text).map_err(|_| ClientAuthError::Metadata(key.clone()))
                }
            },
        }
    }
}

impl ClientAuth for HeaderSetter {
    fn add_to_address(&self, address: &mut BackendAddress) {
        if let Some(auth) = &self.additional_auth {
            auth.add_to_address(address);
        }
        for rule in &self.rules {
            let name = rule.name.as_str();
            match (rule.action, &rule.source) {
                (HeaderAction::Delete, _) => address.set_header(name, b""),
                (HeaderAction::Insert, _) if address.has_header(name) => {}
                (HeaderAction::Update, _) if !address.has_header(name) => {}
                (_, HeaderSource::Fixed(value)) => address.set_header(name, value.as_bytes()),
                (_, HeaderSource::File(ReloadableValue::File(path, _))) => {
                    address.set_header_file(name, path)
                }
                (_, HeaderSource::File(ReloadableValue::Given(text))) => {
                    address.set_header(name, text.as_bytes())
                }
                // The credentials of a client are stored with its data.
                (_, HeaderSource::Metadata { default, .. })
                    if rule.name == http::header::AUTHORIZATION =>
                {
                    address.set_header(name, default.as_bytes());
                }
                (_, HeaderSource::Metadata { key, default }) => {
                    address.set_header(name, &[key.as_bytes(), b"\n", default.as_bytes()].concat());
                }
            }
        }
    }

    fn apply(
        &self,
        metadata: &RequestMetadata,
        headers: &mut HeaderMap,
    ) -> Result<(), ClientAuthError> {
        if let Some(auth) = &self.additional_auth {
            auth.apply(metadata, headers)?;
        }

        for rule in &self.rules {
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
            .rules
            .iter()
            .filter(|rule| rule.action != HeaderAction::Delete);
        keys.filter_map(|rule| match &rule.source {
            HeaderSource::Metadata { key, .. } => Some(key.clone()),
            HeaderSource::Fixed(_) | HeaderSource::File(_) => None,
        })
        .chain(
            self.additional_auth
                .iter()
                .flat_map(|auth| auth.context_keys()),
        )
        .collect()
    }

    fn report_rejection(&self) {
        if let Some(auth) = &self.additional_auth {
            auth.report_rejection();
        }
    }

    fn signer(&self) -> Option<&dyn RequestSigner> {
        self.additional_auth.as_ref()?.signer()
    }

    fn is_secret(&self) -> bool {
        let secret = |source: &HeaderSource| match source {
            HeaderSource::Fixed(value) | HeaderSource::Metadata { default: value, .. } => {
                value.is_sensitive()
            }
            HeaderSource::File(_) => false,
        };
        self.additional_auth
            .as_ref()
            .is_some_and(|auth| auth.is_secret())
            || self
                .rules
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
            value_file: None,
            default_value: None,
        }
    }

    fn header_setter(headers: impl IntoIterator<Item = HeaderBlock>) -> HeaderSetter {
        let headers = headers.into_iter().collect();
        HeaderSetter::new(&Arguments {
            headers,
            additional_auth: None,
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
