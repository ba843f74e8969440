//! DNS probes against a server that knows one name.

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
};

use super::{probe, serve};

/// Responds with an A record, or with the SOA record if that was queried.
fn answer(question: &[u8]) -> Vec<u8> {
    let knows = question.windows(3).any(|part| part == b"\x01a\x04");
    let asks_for_zone = question[question.len() - 3] == 6;
    let mut answer = question.to_vec();
    answer[2] |= 0x80;
    answer[3] = if knows { 0 } else { 3 };
    answer[7] = u8::from(knows);
    let data: &[u8] = if asks_for_zone {
        // Two pointers to the queried name, then five numbers.
        b"\xc0\x0c\xc0\x0c\0\0\0\x2a\0\0\0\x01\0\0\0\x02\0\0\0\x03\0\0\0\x04"
    } else {
        b"\x7f\0\0\x09"
    };
    if knows {
        let kind = if asks_for_zone { 6 } else { 1 };
        let length = u8::try_from(data.len()).unwrap();
        answer.extend([0xc0, 0x0c, 0, kind, 0, 1, 0, 0, 0, 7, 0, length]);
        answer.extend(data);
    }
    answer
}

#[tokio::test]
async fn counts_and_validates_records() {
    let tcp = serve(async |mut stream: TcpStream| {
        let length = usize::from(stream.read_u16().await.unwrap_or_default());
        let mut question = vec![0; length];
        if stream.read_exact(&mut question).await.is_ok() {
            let answer = answer(&question);
            let _ = stream.write_u16(u16::try_from(answer.len()).unwrap()).await;
            let _ = stream.write_all(&answer).await;
        }
    });
    let tcp = tcp.await;
    let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let port = udp.local_addr().unwrap().port();
    tokio::spawn(async move {
        let mut question = [0; 512];
        while let Ok((length, from)) = udp.recv_from(&mut question).await {
            let answer = answer(&question[..length]);
            // Send a response with the wrong ID first.
            let mut other = answer.clone();
            other[0] ^= 1;
            let _ = udp.send_to(&other, from).await;
            let _ = udp.send_to(&answer, from).await;
        }
    });
    let one = "probe_dns_answer_rrs";
    let table = [
        ("query_name: a.test, query_type: A", "", one, 1.0),
        ("query_name: b.test, query_type: A", "NXDOMAIN", one, 0.0),
        ("query_name: b.test, valid_rcodes: [NXDOMAIN]", "", one, 0.0),
        (
            "query_name: b.test, valid_rcodes: [NX]",
            "unknown response code",
            one,
            0.0,
        ),
        (
            "query_name: a.test, query_type: SOA",
            "",
            "probe_dns_serial",
            42.0,
        ),
        (
            "query_name: a.test, query_type: A, validate_answer_rrs: \
             {fail_if_not_matches_regexp: [\"^a.test.\\t7\\tIN\\tA\\t127.0.0.9$\"]}",
            "",
            one,
            1.0,
        ),
        (
            "query_name: a.test, query_type: A, validate_authority_rrs: \
             {fail_if_not_matches_regexp: ['.']}",
            "the section is empty",
            one,
            1.0,
        ),
    ];
    for (settings, reason, series, value) in table {
        for (transport, port) in [("udp", port), ("tcp", tcp)] {
            let settings = format!("{{ {settings}, transport_protocol: {transport} }}");
            let module = format!("{{ prober: dns, dns: {settings} }}");
            let found = probe(&module, &format!("127.0.0.1:{port}")).await;
            found.fails_with(reason);
            found.has(&[(series, value), ("probe_dns_query_succeeded", 1.0)]);
        }
    }
}
