//! Test helpers.

use std::sync::Arc;

use syntax::{
    Arguments, Decoder, Diagnostics, Evaluator, SourceFile,
    eval::EmptyScope,
    parse,
    stdlib::{Library, System},
};

/// Globs that mean the same in every dialect, each with a string and whether it matches.
/// Every setting that takes a glob is tested with them.
pub const GLOBS: [(&str, &str, bool); 8] = [
    ("http.*", "http.method", true),
    ("http.*", "https.method", false),
    ("*.id", "user.id.id", true),
    ("*.id", "user.id.x", false),
    ("a*b*c", "a-b-b-c", true),
    ("a?c", "aäc", true),
    ("a?c", "ac", false),
    ("(a+)*", "(a+)b", true),
];

/// Decodes a component's arguments from the body of its block.
///
/// # Errors
/// Returns the rendered diagnostics.
pub fn decode<A: Arguments>(text: &str) -> Result<A, String> {
    match decode_with_diagnostics(text) {
        (Some(arguments), found) if !found.has_errors() => Ok(arguments),
        (_, found) => Err(found.render()),
    }
}

/// Returns the warnings for a valid block body.
pub fn warnings<A: Arguments>(text: &str) -> Vec<String> {
    let (arguments, found) = decode_with_diagnostics::<A>(text);
    assert!(arguments.is_some(), "{}", found.render());
    found.iter().map(|found| found.message.clone()).collect()
}

fn decode_with_diagnostics<A: Arguments>(text: &str) -> (Option<A>, Diagnostics) {
    let source = SourceFile::new("config.alloy", format!("example \"x\" {{\n{text}\n}}\n"));
    let (file, diagnostics) = parse(&source);
    if !diagnostics.is_empty() {
        return (None, diagnostics);
    }
    let library = Library::new(Arc::new(System), "1.0.0");
    let evaluator = Evaluator::new(&source, &EmptyScope, &library);
    let block = file.body.blocks().next().expect("the block");
    let mut decoder = Decoder::new(block, &evaluator).ignoring_label();
    let arguments = A::decode(&block.body, &mut decoder);
    (arguments, decoder.finish())
}

/// Starts an HTTP server on loopback that sends these statuses and bodies in order, one per
/// connection, and then stops listening.
pub async fn mock_server(responses: Vec<(u16, String)>) -> std::net::SocketAddr {
    use http_body_util::{BodyExt, Full};
    use hyper::{body::Incoming, server::conn::http1, service::service_fn};

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a free loopback port");
    let address = listener.local_addr().expect("the bound address");
    tokio::spawn(async move {
        for (status, body) in responses {
            let respond = |request: http::Request<Incoming>| {
                let body = Full::new(bytes::Bytes::from(body.clone()));
                async move {
                    request.into_body().collect().await.expect("a request body");
                    http::Response::builder().status(status).body(body)
                }
            };
            let (stream, _) = listener.accept().await.expect("a connection");
            let stream = hyper_util::rt::TokioIo::new(stream);
            let mut server = http1::Builder::new();
            let served = server
                .keep_alive(false)
                .serve_connection(stream, service_fn(respond));
            served.await.expect("a valid request");
        }
    });
    address
}
