# Every key that a module can have.
modules:
  http:
    prober: http
    timeout: 5s
    http:
      valid_status_codes: [200, 204]
      valid_http_versions: ["HTTP/1.1", "HTTP/2.0"]
      method: POST
      headers:
        Host: shop.test
        Accept-Language: en
        Accept-Encoding: br, gzip
        X-Number: 5
      body_size_limit: 10MB
      compression: gzip
      follow_redirects: true
      no_follow_redirects: false
      fail_if_ssl: no
      fail_if_not_ssl: false
      fail_if_body_matches_regexp:
        - "Could not connect to database"
      fail_if_body_not_matches_regexp:
        - 'Q: {{1}}'
      fail_if_header_matches:
        - header: Set-Cookie
          allow_missing: true
          regexp: '.*'
      fail_if_header_not_matches:
        - header: Access-Control-Allow-Origin
          regexp: '(\*|example\.com)'
      tls_config: &tls
        insecure_skip_verify: false
        ca_file: ca.pem
        cert_file: cert.pem
        key_file: key.pem
        server_name: shop.test
        min_version: TLS10
        max_version: TLS13
      oauth2:
        client_id: me
        client_secret: s
        scopes: [a]
        token_url: http://127.0.0.1/token
        endpoint_params: { a: b }
        tls_config: *tls
      proxy_url: http://127.0.0.1:3128
      no_proxy: localhost
      proxy_connect_header:
        X-Proxy: [a, b]
      skip_resolve_phase_with_proxy: true
      enable_http2: false
      preferred_ip_protocol: ip4
      ip_protocol_fallback: false
      body: '{}'
      http_headers:
        X-Key: { values: [a], secrets: [b], files: [c] }
  tcp:
    prober: tcp
    timeout: 1m30s
    tcp:
      preferred_ip_protocol: ip6
      ip_protocol_fallback: true
      source_ip_address: 127.0.0.1
      query_response:
        - expect: "^SSH-2.0-"
          labels: [{ name: software, value: "${1}" }]
        - send: 220
        - expect_bytes: "\x00"
        - starttls: true
      tls: true
      tls_config: *tls
  dns:
    prober: dns
    dns:
      preferred_ip_protocol: ip4
      ip_protocol_fallback: true
      source_ip_address: 127.0.0.1
      transport_protocol: tcp
      dns_over_tls: true
      tls_config: *tls
      query_name: example.com
      query_type: NS
      query_class: CH
      recursion_desired: false
      valid_rcodes: [NOERROR]
      validate_answer_rrs: &rules
        fail_if_matches_regexp: [a]
        fail_if_all_match_regexp: [b]
        fail_if_not_matches_regexp: [c]
        fail_if_none_matches_regexp: [d]
      validate_authority_rrs: *rules
      validate_additional_rrs: *rules
  icmp:
    prober: icmp
    icmp:
      preferred_ip_protocol: ip4
      ip_protocol_fallback: true
      source_ip_address: 127.0.0.1
      dont_fragment: true
      payload_size: 1400
      ttl: 5
  grpc:
    prober: grpc
    grpc:
      service: s
      preferred_ip_protocol: ip4
      ip_protocol_fallback: true
      metadata: { key: [a] }
      tls: true
      tls_config: *tls
