//! Signs requests and URLs with `aws-sigv4`.

use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::{
    http_request::{
        self, PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest,
        SignatureLocation, SigningInstructions, SigningSettings, UriPathNormalizationMode,
    },
    sign::v4::SigningParams,
};
use aws_smithy_runtime_api::client::identity::Identity;
use engine::net::url::without_default_port;
use http::{HeaderMap, HeaderValue, Request, Uri};

use super::error::AwsError;

/// Lifetime of a presigned URL.
const PRESIGNED_LIFETIME: Duration = Duration::from_secs(900);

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
        credentials: &Credentials,
        request: (&str, &Uri, &[u8]),
        now: SystemTime,
    ) -> Result<HeaderMap, AwsError> {
        self.sign_with_headers(credentials, request, &[], now)
    }

    /// Like [`Self::sign`], and the signature also covers these headers.
    pub(super) fn sign_with_headers(
        &self,
        credentials: &Credentials,
        request: (&str, &Uri, &[u8]),
        covered: &[(&str, &str)],
        now: SystemTime,
    ) -> Result<HeaderMap, AwsError> {
        let mut settings = SigningSettings::default();
        if self.service == "s3" {
            // Object keys are signed as they are, and can contain `//` and `..`.
            settings.percent_encoding_mode = PercentEncodingMode::Single;
            settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
            settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        }
        let (signed, _) = self
            .instructions(credentials, request, covered, settings, now)?
            .into_parts();
        let mut headers = HeaderMap::new();
        for header in signed {
            let mut value =
                HeaderValue::from_str(header.value()).map_err(|_| AwsError::InvalidHeader)?;
            value.set_sensitive(true);
            headers.insert(header.name(), value);
        }
        Ok(headers)
    }

    /// Returns a presigned URL that is valid for 15 minutes.
    pub(super) fn presign(
        &self,
        credentials: &Credentials,
        url: &Uri,
        now: SystemTime,
    ) -> Result<String, AwsError> {
        let mut settings = SigningSettings::default();
        settings.signature_location = SignatureLocation::QueryParams;
        settings.expires_in = Some(PRESIGNED_LIFETIME);
        let mut request = Request::new(());
        *request.uri_mut() = url.clone();
        self.instructions(credentials, ("GET", url, b""), &[], settings, now)?
            .apply_to_request_http1x(&mut request);
        Ok(request.uri().to_string())
    }

    fn instructions(
        &self,
        credentials: &Credentials,
        (method, url, body): (&str, &Uri, &[u8]),
        covered: &[(&str, &str)],
        settings: SigningSettings,
        now: SystemTime,
    ) -> Result<SigningInstructions, AwsError> {
        let identity = Identity::from(credentials.clone());
        let parameters = SigningParams::builder()
            .identity(&identity)
            .region(&self.region)
            .name(&self.service)
            .time(now)
            .settings(settings)
            .build()
            .map_err(AwsError::sdk)?;
        // Sign the host as it is sent, without the default port.
        let url = without_default_port(url).to_string();
        let request = SignableRequest::new(
            method,
            url,
            covered.iter().copied(),
            SignableBody::Bytes(body),
        )
        .map_err(AwsError::sdk)?;
        let output = http_request::sign(request, &parameters.into()).map_err(AwsError::sdk)?;
        Ok(output.into_parts().0)
    }
}

/// Returns the `X-Amz-*` headers, which AWS requires a signature to cover. Other headers stay
/// unsigned, because proxies can rewrite them.
pub(super) fn amazon_headers(headers: &HeaderMap) -> Vec<(&str, &str)> {
    headers
        .iter()
        .filter(|(name, _)| name.as_str().starts_with("x-amz-"))
        .filter_map(|(name, value)| Some((name.as_str(), str::from_utf8(value.as_bytes()).ok()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use http::header;

    use super::*;

    /// 2015-08-30 12:36:00, the time in AWS's examples.
    const MOMENT: Duration = Duration::from_secs(1_440_938_160);

    fn example_credentials() -> Credentials {
        let secret = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
        Credentials::new("AKIDEXAMPLE", secret, None, None, "test")
    }

    fn example_scope() -> CredentialScope {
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
            let headers = example_scope()
                .sign(&example_credentials(), (method, &url, b""), now)
                .unwrap();
            assert_eq!(headers["x-amz-date"], "20150830T123600Z");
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
            ..example_scope()
        };
        let url: Uri = "https://a.example/?Action=b%3Ac".parse().unwrap();
        let signed = scope
            .presign(
                &example_credentials(),
                &url,
                SystemTime::UNIX_EPOCH + MOMENT,
            )
            .unwrap();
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
        let secret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
        let keys = Credentials::new("AKIAIOSFODNN7EXAMPLE", secret, None, None, "test");
        let scope = CredentialScope {
            service: "s3".to_owned(),
            ..example_scope()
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
        assert!(headers.contains_key("x-amz-content-sha256"));
    }

    #[test]
    fn credentials_with_a_newline_are_an_error() {
        let url = Uri::from_static("https://a/");
        for (key, token) in [("key\n", "token"), ("key", "token\n")] {
            let keys = Credentials::new(key, "s", Some(token.to_owned()), None, "test");
            assert!(
                example_scope()
                    .sign(&keys, ("GET", &url, b""), SystemTime::UNIX_EPOCH)
                    .is_err()
            );
        }
    }

    #[test]
    fn session_token_is_signed_and_sent() {
        let keys = Credentials::new("key", "s", Some("token".to_owned()), None, "test");
        let url: Uri = "https://a/api?x".parse().unwrap();
        let request = ("POST", &url, &b"body"[..]);
        let headers = example_scope()
            .sign(&keys, request, SystemTime::UNIX_EPOCH)
            .unwrap();
        assert_eq!(headers["x-amz-security-token"], "token");
        let authorization = headers[header::AUTHORIZATION].to_str().unwrap();
        assert!(authorization.contains("SignedHeaders=host;x-amz-date;x-amz-security-token,"));
    }
}
