//! Sends requests with OCI's HTTP signatures.

use std::time::{Duration, SystemTime};

use aws_lc_rs::{
    digest::{SHA256, digest},
    rand::SystemRandom,
    signature::{RSA_PKCS1_SHA256, RsaKeyPair},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use cloud::{
    api_request,
    cloud_api::{PageTokens, escape},
};
use engine::graph::ComponentError;
use http::{HeaderMap, Request, Response, StatusCode, Uri, header};
use serde_json::Value;
use support::{
    blocks::http_client::{self, HttpClient},
    response_memory,
};
use syntax::Secret;

use crate::json::{join_url, parse_response, require_array, to_text};

const API_VERSION: &str = "20160918";

/// A client for one tenancy and region.
#[derive(Debug)]
pub(super) struct OciSession {
    pub(super) client: HttpClient,
    pub(super) region: String,
    pub(super) tenancy: String,
    /// For an instance principal, this contains the security token.
    pub(super) key_id: Secret,
    pub(super) key: RsaKeyPair,
}

impl OciSession {
    /// Returns the root and all active compartments.
    pub(super) async fn compartments(&self) -> Result<Vec<String>, ComponentError> {
        let filter = [
            ("compartmentId", self.tenancy.as_str()),
            ("compartmentIdInSubtree", "true"),
            ("accessLevel", "ACCESSIBLE"),
        ];
        let listed = self.list("identity", "compartments", &filter).await?;
        let active = listed.iter().filter(|it| it["lifecycleState"] == "ACTIVE");
        Ok(active
            .map(|it| to_text(&it["id"]))
            .chain([self.tenancy.clone()])
            .collect())
    }

    /// Returns the items of all pages. Even an empty page can have a successor.
    pub(super) async fn list(
        &self,
        service: &str,
        collection: &str,
        filter: &[(&str, &str)],
    ) -> Result<Vec<Value>, ComponentError> {
        let mut items = Vec::new();
        let mut tokens = PageTokens::default();
        let mut token = String::new();
        loop {
            let mut parameters = filter.to_vec();
            parameters.push(("limit", "100"));
            if !token.is_empty() {
                parameters.push(("page", &token));
            }
            let url = self.url(
                service,
                &format!("/{API_VERSION}/{collection}"),
                &parameters,
            )?;

            let response = self.send(Request::get(&url).body(Bytes::new())?).await?;
            let page = parse_response(&url, &response)?;
            let page_items = require_array(&page, collection)?;
            response_memory::retain(page_items)?;
            items.extend_from_slice(page_items);

            let next = response
                .headers()
                .get("opc-next-page")
                .and_then(|it| it.to_str().ok());
            match tokens.advance(&Value::from(next))? {
                Some(next) => token = next,
                None => return Ok(items),
            }
        }
    }

    /// Returns null if none of the VNICs is the primary one.
    pub(super) async fn primary_vnic(&self, ids: Vec<String>) -> Result<Value, ComponentError> {
        for id in ids {
            let url = self.url(
                "iaas",
                &format!("/{API_VERSION}/vnics/{}", escape(&id)),
                &[],
            )?;
            let response = self.send(Request::get(&url).body(Bytes::new())?).await?;
            if response.status() == StatusCode::NOT_FOUND {
                tracing::warn!(
                    "skipping the OCI VNIC {id}: it is deleted, or reading it is not allowed"
                );
                continue;
            }
            let vnic = parse_response(&url, &response)?;
            if vnic["isPrimary"] == true {
                return Ok(vnic);
            }
        }
        Ok(Value::Null)
    }

    pub(super) fn url(
        &self,
        service: &str,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Uri, ComponentError> {
        let infix = if service == "identity" { ".oci" } else { "" };
        let base = format!(
            "https://{service}.{}{infix}.{}",
            self.region,
            realm_domain(&self.tenancy)
        );
        join_url(&http_client::url(&base)?, path, parameters)
    }

    pub(super) async fn send(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, ComponentError> {
        let sign = || std::future::ready(self.sign(&request));
        Box::pin(api_request::send(
            &self.client,
            request.clone(),
            Duration::MAX,
            sign,
        ))
        .await
    }

    fn sign(&self, request: &Request<Bytes>) -> Result<HeaderMap, ComponentError> {
        let url = request.uri();
        let body = request.body();
        let method = request.method().as_str().to_ascii_lowercase();
        let path = url.path_and_query().map_or("/", |path| path.as_str());
        let mut fields = vec![
            ("date", httpdate::fmt_http_date(SystemTime::now())),
            ("(request-target)", format!("{method} {path}")),
        ];
        // The only request with a body is the token request, in which the SDKs omit the host.
        if body.is_empty() {
            fields.push(("host", url.host().unwrap_or_default().to_owned()));
        } else {
            fields.push(("content-length", body.len().to_string()));
            fields.push(("content-type", "application/json".to_owned()));
            fields.push(("x-content-sha256", STANDARD.encode(digest(&SHA256, body))));
        }

        let mut headers = HeaderMap::new();
        let mut names = Vec::new();
        let mut lines = Vec::new();
        for (name, value) in fields {
            if !matches!(name, "(request-target)" | "host") {
                headers.insert(name, value.parse()?);
            }
            names.push(name);
            lines.push(format!("{name}: {value}"));
        }

        let mut signature = vec![0; self.key.public_modulus_len()];
        self.key.sign(
            &RSA_PKCS1_SHA256,
            &SystemRandom::new(),
            lines.join("\n").as_bytes(),
            &mut signature,
        )?;

        let authorization = format!(
            r#"Signature version="1",headers="{}",keyId="{}",algorithm="rsa-sha256",signature="{}""#,
            names.join(" "),
            self.key_id.expose(),
            STANDARD.encode(signature),
        );
        headers.insert(header::AUTHORIZATION, authorization.parse()?);
        Ok(headers)
    }
}

/// Returns the domain of the realm in an OCID, so that new regions need no table.
fn realm_domain(ocid: &str) -> String {
    match ocid
        .split('.')
        .nth(2)
        .and_then(|realm| realm.strip_prefix("oc"))
    {
        None | Some("1") => "oraclecloud.com".to_owned(),
        Some("2" | "3") => "oraclegovcloud.com".to_owned(),
        Some("4") => "oraclegovcloud.uk".to_owned(),
        Some("19") => "oraclecloud.eu".to_owned(),
        Some(number) => format!("oraclecloud{number}.com"),
    }
}
