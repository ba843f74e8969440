//! The AWS Signature Version 4 algorithm.

use std::time::SystemTime;

use engine::net::url::without_usual_port;
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header, uri::Authority};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest, Sha256};

use super::keys::AwsCredentials;
use crate::hmac::hmac;

/// The request time header.
const DATE: HeaderName = HeaderName::from_static("x-amz-date");

/// The body hash header, which only S3 requires.
const CONTENT_DIGEST: HeaderName = HeaderName::from_static("x-amz-content-sha256");

/// The service name of S3.
const STORAGE: &str = "s3";

/// The session token header of temporary credentials.
const TOKEN: HeaderName = HeaderName::from_static("x-amz-security-token");

/// Characters to percent-encode in a canonical path.
const PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'/');

/// Characters to percent-encode in a canonical query.
const QUERY: &AsciiSet = &PATH.add(b'/');

/// Lifetime of a presigned URL.
const PRESIGNED_SECONDS: u32 = 900;

/// The credential scope of a signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialScope {
    /// The region of the service.
    pub region: String,
    /// The service's signing name.
    pub service: String,
}

impl CredentialScope {
    /// Returns the headers that sign a request at `now`.
    pub(super) fn sign(
        &self,
        keys: &AwsCredentials,
        (method, url, body): (&str, &Uri, &[u8]),
        now: SystemTime,
    ) -> Result<HeaderMap, String> {
        // ISO 8601 basic format: 20150830T123600Z.
        let time = humantime::format_rfc3339_seconds(now).to_string();
        let time = time.replace(['-', ':'], "");
        let day = &time[..8];
        // Sign the host as it is sent, without the default port.
        let place = without_usual_port(url);
        let host = place.authority().map_or("", Authority::as_str);
        let digest = hex(&Sha256::digest(body));
        let mut signed = vec![("host", host), ("x-amz-date", time.as_str())];
        if self.service == STORAGE {
            signed.insert(1, ("x-amz-content-sha256", &digest));
        }
        if let Some(token) = &keys.session_token {
            signed.push(("x-amz-security-token", token.expose()));
        }
        let lines: String = signed
            .iter()
            .map(|(name, value)| format!("{name}:{value}\n"))
            .collect();
        let names: Vec<&str> = signed.iter().map(|(name, _)| *name).collect();
        let names = names.join(";");
        let request = format!(
            "{method}\n{}\n{}\n{lines}\n{names}\n{digest}",
            match self.service.as_str() {
                // S3 paths are encoded once, other services' twice.
                STORAGE => url.path().to_owned(),
                _ => utf8_percent_encode(url.path(), PATH).to_string(),
            },
            canonical_query(url.query().unwrap_or_default()),
        );
        let scope = self.of_day(day);
        let signature = self.signature(keys, &time, &request);
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}",
            keys.access_key
        );
        let mut headers = headers(keys, &time, &authorization)?;
        if self.service == STORAGE {
            let digest = HeaderValue::from_str(&digest);
            headers.extend(digest.ok().map(|digest| (CONTENT_DIGEST, digest)));
        }
        Ok(headers)
    }

    /// Returns a presigned URL that is valid for 15 minutes.
    pub(super) fn presign(&self, keys: &AwsCredentials, url: &Uri, now: SystemTime) -> String {
        let time = humantime::format_rfc3339_seconds(now).to_string();
        let time = time.replace(['-', ':'], "");
        let encode = |text: &str| utf8_percent_encode(text, QUERY).to_string();
        let credential = format!("{}/{}", keys.access_key, self.of_day(&time[..8]));
        let mut query = vec![
            url.query().unwrap_or_default().to_owned(),
            "X-Amz-Algorithm=AWS4-HMAC-SHA256".to_owned(),
            format!("X-Amz-Credential={}", encode(&credential)),
            format!("X-Amz-Date={time}"),
            format!("X-Amz-Expires={PRESIGNED_SECONDS}"),
            "X-Amz-SignedHeaders=host".to_owned(),
        ];
        if let Some(token) = &keys.session_token {
            query.push(format!("X-Amz-Security-Token={}", encode(token.expose())));
        }
        let query = canonical_query(&query.join("&"));
        let host = url.authority().map_or("", Authority::as_str);
        let path = utf8_percent_encode(url.path(), PATH);
        let request = format!(
            "GET\n{path}\n{query}\nhost:{host}\n\nhost\n{}",
            hex(&Sha256::digest(b""))
        );
        let signature = self.signature(keys, &time, &request);
        format!("https://{host}{path}?{query}&X-Amz-Signature={signature}")
    }

    /// The credential scope string for a day.
    fn of_day(&self, day: &str) -> String {
        format!("{day}/{}/{}/aws4_request", self.region, self.service)
    }

    /// Signs a canonical request.
    fn signature(&self, keys: &AwsCredentials, time: &str, request: &str) -> String {
        let day = &time[..8];
        let text = format!(
            "AWS4-HMAC-SHA256\n{time}\n{}\n{}",
            self.of_day(day),
            hex(&Sha256::digest(request.as_bytes()))
        );
        let mut key = format!("AWS4{}", keys.secret_key.expose()).into_bytes();
        for part in [day, &self.region, &self.service, "aws4_request"] {
            key = hmac::<Sha256>(&key, part.as_bytes()).to_vec();
        }
        hex(&hmac::<Sha256>(&key, text.as_bytes()))
    }
}

fn headers(keys: &AwsCredentials, time: &str, authorization: &str) -> Result<HeaderMap, String> {
    let value = |text: &str| {
        let value = HeaderValue::from_str(text);
        let mut value =
            value.map_err(|_| "sigv4: a credential is not a valid HTTP header value".to_owned())?;
        value.set_sensitive(true);
        Ok::<_, String>(value)
    };
    let mut headers = HeaderMap::new();
    headers.insert(DATE, value(time)?);
    headers.insert(header::AUTHORIZATION, value(authorization)?);
    if let Some(token) = &keys.session_token {
        headers.insert(TOKEN, value(token.expose())?);
    }
    Ok(headers)
}

/// Sorts query parameters by name.
fn canonical_query(query: &str) -> String {
    let mut pairs: Vec<String> = query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| {
            if pair.contains('=') {
                pair.to_owned()
            } else {
                format!("{pair}=")
            }
        })
        .collect();
    pairs.sort();
    pairs.join("&")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use syntax::Secret;

    use super::*;

    /// 2015-08-30 12:36:00, the time in AWS's examples.
    const MOMENT: Duration = Duration::from_secs(1_440_938_160);

    fn keys() -> AwsCredentials {
        AwsCredentials {
            access_key: "AKIDEXAMPLE".to_owned(),
            secret_key: Secret::new("wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"),
            session_token: None,
            until: None,
        }
    }

    fn scope() -> CredentialScope {
        CredentialScope {
            region: "us-east-1".to_owned(),
            service: "service".to_owned(),
        }
    }

    #[test]
    fn signatures_match_aws_examples() {
        let now = SystemTime::UNIX_EPOCH + MOMENT;
        for (method, url, signature) in [
            (
                "GET",
                "https://example.amazonaws.com/",
                "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31",
            ),
            (
                "POST",
                // The default port is not sent, so it is not signed.
                "https://example.amazonaws.com:443/",
                "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b",
            ),
            (
                "GET",
                "https://example.amazonaws.com/?Param2=value2&Param1=value1",
                "b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500",
            ),
        ] {
            let url: Uri = url.parse().unwrap();
            let headers = scope().sign(&keys(), (method, &url, b""), now).unwrap();
            assert_eq!(headers[DATE], "20150830T123600Z");
            let expected = format!(
                "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
                 SignedHeaders=host;x-amz-date, Signature={signature}"
            );
            assert_eq!(headers[header::AUTHORIZATION], expected, "{method} {url}");
        }
    }

    #[test]
    fn presigns_urls() {
        let scope = CredentialScope {
            service: "kafka-cluster".to_owned(),
            ..scope()
        };
        let url: Uri = "https://a.example/?Action=b%3Ac".parse().unwrap();
        let signed = scope.presign(&keys(), &url, SystemTime::UNIX_EPOCH + MOMENT);
        let (query, signature) = signed.split_once("&X-Amz-Signature=").unwrap();
        assert_eq!(
            query,
            "https://a.example/?Action=b%3Ac&X-Amz-Algorithm=AWS4-HMAC-SHA256\
             &X-Amz-Credential=AKIDEXAMPLE%2F20150830%2Fus-east-1%2Fkafka-cluster%2Faws4_request\
             &X-Amz-Date=20150830T123600Z&X-Amz-Expires=900&X-Amz-SignedHeaders=host"
        );
        let expected = "16182bd06ec045dc9fb2356d3f5e453f2b428da4cfbfc5de04705d9ed3e3261b";
        assert_eq!(signature, expected);
    }

    #[test]
    fn s3_signature_matches_aws_example() {
        let keys = AwsCredentials {
            access_key: "AKIAIOSFODNN7EXAMPLE".to_owned(),
            secret_key: Secret::new("wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"),
            ..keys()
        };
        let scope = CredentialScope {
            service: "s3".to_owned(),
            ..scope()
        };
        let url: Uri = "https://examplebucket.s3.amazonaws.com/?lifecycle"
            .parse()
            .unwrap();
        // 2013-05-24 00:00:00.
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_369_353_600);
        let headers = scope.sign(&keys, ("GET", &url, b""), now).unwrap();
        let authorization = headers[header::AUTHORIZATION].to_str().unwrap();
        let signature = "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543";
        assert!(authorization.ends_with(signature), "{authorization}");
        assert!(headers.contains_key(CONTENT_DIGEST));
    }

    #[test]
    fn session_token_is_signed_and_sent() {
        let keys = AwsCredentials {
            session_token: Some(Secret::new("token")),
            ..keys()
        };
        let url: Uri = "https://a/api?x".parse().unwrap();
        let request = ("POST", &url, &b"body"[..]);
        let headers = scope()
            .sign(&keys, request, SystemTime::UNIX_EPOCH)
            .unwrap();
        assert_eq!(headers[TOKEN], "token");
        let authorization = headers[header::AUTHORIZATION].to_str().unwrap();
        assert!(authorization.contains("SignedHeaders=host;x-amz-date;x-amz-security-token,"));
    }
}
