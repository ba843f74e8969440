//! XML-RPC calls over the shared HTTP client, with JSON values as parameters and results.

use std::time::Duration;

use bytes::Bytes;
use engine::{
    discovery::SOURCE_BYTES_MAX,
    graph::{ComponentError, ErrorContext},
};
use http::{Request, Uri, header};
use quick_xml::escape::escape;
use serde_json::Value;
use support::blocks::http_client::HttpClient;

use crate::{
    json::{as_list, to_text},
    xml,
};

const DECLARATION: &str = r#"<?xml version="1.0" encoding="UTF-8"?>"#;

#[derive(Debug)]
pub(super) struct XmlRpcClient {
    pub(super) url: Uri,
    pub(super) http: HttpClient,
}

impl XmlRpcClient {
    /// Calls a method with an array of strings, integers and arrays. The caller applies the timeout.
    pub(super) async fn call(
        &self,
        method: &str,
        parameters: &Value,
    ) -> Result<Value, ComponentError> {
        let mut body = format!("<methodCall><methodName>{method}</methodName><params>");
        for parameter in as_list(parameters) {
            body.push_str(&format!("<param>{}</param>", encode_value(parameter)));
        }
        body.push_str("</params></methodCall>");
        let request = Request::post(&self.url)
            .header(header::CONTENT_TYPE, "text/xml; charset=utf-8")
            .body(Bytes::from(format!("{DECLARATION}{body}")))?;
        let response = self
            .http
            .send_whole(request, Duration::MAX, SOURCE_BYTES_MAX)
            .await?;
        if !response.status().is_success() {
            return Err(format!("{} returned {}", self.url, response.status()).into());
        }
        let document = String::from_utf8_lossy(response.body());
        let root = xml::parse_document(&document, &["data", "struct"])
            .with_context(|| format!("invalid response from {}", self.url))?;
        if let Some(fault) = root.get("fault") {
            let reason = to_text(&decode_value(&fault["value"])["faultString"]);
            return Err(format!("{method} failed: {reason}").into());
        }
        Ok(decode_value(&root["params"]["param"]["value"]))
    }
}

fn encode_value(value: &Value) -> String {
    match value {
        Value::Array(items) => {
            let items: String = items.iter().map(encode_value).collect();
            format!("<value><array><data>{items}</data></array></value>")
        }
        Value::Number(number) => format!("<value><int>{number}</int></value>"),
        other => format!("<value><string>{}</string></value>", escape(to_text(other))),
    }
}

/// Converts a `value` element. The XML parser limits the depth of the recursion.
fn decode_value(element: &Value) -> Value {
    let Some((kind, content)) = element.as_object().and_then(|it| it.iter().next()) else {
        // A value without a type element is a string.
        return element.clone();
    };
    match kind.as_str() {
        "array" => as_list(&content["data"]).iter().map(decode_value).collect(),
        "struct" => as_list(content)
            .iter()
            .map(|member| (to_text(&member["name"]), decode_value(&member["value"])))
            .collect(),
        "int" | "i4" | "i8" => to_text(content).trim().parse::<i64>().ok().into(),
        "boolean" => Value::Bool(to_text(content).trim() == "1"),
        _ => content.clone(),
    }
}
