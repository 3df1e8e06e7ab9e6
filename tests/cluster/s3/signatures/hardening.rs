//! Known object store vulnerabilities other than signature bypasses: unauthenticated endpoints, default credentials,
//! proxy methods and headers, information leaks, and malformed input.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::process::Command;
use std::time::Duration;

use ozone_tests::cluster::binary;
use ozone_tests::content::{number, rng};
use ozone_tests::s3::{Request, S3};
use ozone_tests::{Cluster, ClusterOptions};
use rand::RngExt;

use super::{Vault, get, header, put, refused, shared};

/// Endpoints that other stores have served without authentication.
const ENDPOINTS: [&str; 18] = [
    "/minio/bootstrap/v1/verify",
    "/minio/health/live",
    "/minio/admin/v3/info",
    "/minio/v2/metrics/cluster",
    "/rustfs/admin/v3/info",
    "/rustfs/rpc/read_file_stream",
    "/metrics",
    "/prom",
    "/health",
    "/conf",
    "/logs",
    "/jmx",
    "/stacks",
    "/debug/pprof/heap",
    "/dbCheckpoint",
    "/secret",
    "/secret/bilbo",
    "/crossdomain.xml",
];

/// An unsigned request.
fn bare(method: &'static str, path: &str) -> Request {
    Request {
        method,
        path: path.to_owned(),
        ..Request::default()
    }
}

#[test]
fn no_endpoint_is_served_without_a_signature() {
    let vault = shared();
    let s3 = &vault.s3;
    for path in ENDPOINTS {
        let path = &*path.replace("bilbo", &s3.id);
        for method in ["GET", "POST", "PUT"] {
            let response = s3.send(&bare(method, path));
            match response.status {
                404 => refused(&response, 404, "NoSuchBucket"),
                _ => refused(&response, 403, "AccessDenied"),
            }
        }
        // In a signed request, these paths name nonexistent buckets.
        let response = s3.call("GET", path, b"");
        assert!(
            (400..500).contains(&response.status),
            "{path}: {}",
            response.text
        );
        for inside in [s3.secret.as_str(), "PATH=", "HOME=", "ozone."] {
            assert!(!response.text.contains(inside), "{path}: {}", response.text);
        }
    }
}

#[test]
fn well_known_default_credentials_are_refused() {
    // On a shared cluster, another test may have given a secret to one of these users.
    let vault = Vault::on(Cluster::start(ClusterOptions::with_fso_buckets()));
    for (id, secret) in [
        ("minioadmin", "minioadmin"),
        ("rustfsadmin", "rustfsadmin"),
        ("admin", "admin"),
        ("any", "any"),
        ("root", "root"),
        ("root", ""),
        ("ozone", "ozone"),
        ("hadoop", "hadoop"),
        (
            "AKIAIOSFODNN7EXAMPLE",
            "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY",
        ),
    ] {
        let guess = S3 {
            id: id.to_owned(),
            secret: secret.to_owned(),
            ..vault.s3.clone()
        };
        refused(
            &guess.call("GET", &vault.path("secret"), b""),
            403,
            "InvalidAccessKeyId",
        );
    }
}

#[test]
fn no_user_gets_sets_or_revokes_the_secret_of_another() {
    let vault = shared();
    let om = format!("ozone.om.address={}", vault.cluster.om_address());
    let (bilbo, frodo) = (&*vault.s3.id, &*vault.cluster.unique("frodo"));
    for arguments in [
        &["getsecret", "-u", bilbo][..],
        &["getsecret", "-u", frodo],
        &["setsecret", "-u", bilbo, "-s", "a known secret"],
        &["revokesecret", "-u", bilbo, "-y"],
    ] {
        let output = Command::new(binary())
            .args(["--set", &om, "s3"])
            .args(arguments)
            .env("HADOOP_USER_NAME", "nobody")
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(255), "{arguments:?}: {stderr}");
        assert!(stderr.starts_with("PERMISSION_DENIED"), "{stderr}");
    }
    assert_eq!(vault.s3.call("GET", &vault.path("secret"), b"").status, 200);
}

#[test]
fn non_s3_methods_are_refused() {
    let vault = shared();
    let (s3, secret) = (&vault.s3, &*vault.path("secret"));
    for method in ["PATCH", "TRACE", "PROPFIND", "MOVE", "COPY", "get"] {
        refused(&s3.send(&bare(method, secret)), 403, "AccessDenied");
        let mut signed = bare(method, secret);
        s3.sign(&mut signed);
        let response = s3.send(&signed);
        assert!(response.status >= 400, "{method}: {}", response.text);
        assert!(!response.text.contains("the ring"), "{method}");
    }
    vault.assert_no_key("none");
}

#[test]
fn proxy_headers_are_ignored() {
    let vault = shared();
    let (s3, secret) = (&vault.s3, &*vault.path("secret"));
    let other = &*vault.path("other");
    let headers = [
        ("x-http-method-override", "DELETE"),
        ("x-method-override", "DELETE"),
        ("x-original-url", other),
        ("x-rewrite-url", other),
        ("x-forwarded-for", "127.0.0.1"),
        ("x-forwarded-host", "elsewhere"),
        ("x-forwarded-proto", "https"),
        ("x-real-ip", "127.0.0.1"),
        ("forwarded", "for=127.0.0.1;host=elsewhere"),
        ("x-remote-user", "root"),
    ];
    for (name, value) in headers {
        let mut bare = bare("GET", secret);
        header(&mut bare, name, value);
        refused(&s3.send(&bare), 403, "AccessDenied");
        let mut signed = get(secret);
        s3.sign(&mut signed);
        header(&mut signed, name, value);
        assert!(s3.send(&signed).text.ends_with("the ring"), "{name}");
    }
    // The signature is bound to the host.
    let mut signed = get(secret);
    s3.sign(&mut signed);
    let host = signed.headers.iter_mut().find(|(name, _)| name == "host");
    host.unwrap().1 = "elsewhere".to_owned();
    refused(&s3.send(&signed), 403, "SignatureDoesNotMatch");
    assert!(s3.call("GET", secret, b"").text.ends_with("the ring"));
}

#[test]
fn cross_origin_requests_get_no_cors_headers() {
    let vault = shared();
    let (s3, secret) = (&vault.s3, &*vault.path("secret"));
    let mut cross_origin = get(secret);
    header(&mut cross_origin, "origin", "http://evil.example");
    s3.sign(&mut cross_origin);
    let mut preflight = bare("OPTIONS", secret);
    header(&mut preflight, "origin", "http://evil.example");
    header(&mut preflight, "access-control-request-method", "PUT");
    for request in [cross_origin, preflight] {
        let response = s3.send(&request).text.to_lowercase();
        assert!(!response.contains("access-control-allow"), "{response}");
    }
}

#[test]
fn error_responses_escape_markup() {
    let vault = shared();
    let s3 = &vault.s3;
    let path = &*vault.path("%3Cscript%3Ealert%281%29");
    let response = s3.call("GET", path, b"");
    refused(&response, 404, "NoSuchKey");
    assert_eq!(response.header("content-type"), Some("application/xml"));
    assert!(!response.text.contains("<script>"), "{}", response.text);
    let bucket = s3.call("GET", "/%3Cscript%3E/key", b"");
    assert!(!bucket.text.contains("<script>"), "{}", bucket.text);
}

#[test]
fn logs_contain_no_secrets_or_signatures() {
    let vault = shared();
    let s3 = &vault.s3;
    let mut signed = get(&vault.path("secret"));
    let mut signatures = vec![s3.sign(&mut signed)];
    assert_eq!(s3.send(&signed).status, 200);
    signed.method = "PUT";
    assert_eq!(s3.send(&signed).status, 403);
    let mut presigned = get(&vault.path("nothing"));
    s3.presign_at(&mut presigned, 60, super::now());
    signatures.push(presigned.query.last().unwrap().1.clone());
    assert_eq!(s3.send(&presigned).status, 404);
    let log = vault.cluster.log() + &vault.cluster.errors();
    assert!(!log.contains(&s3.secret), "{log}");
    for signature in signatures {
        assert!(!log.contains(&signature), "{log}");
    }
}

/// Sends raw bytes, and reads the response until EOF or a timeout.
fn raw(s3: &S3, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(&s3.endpoint).expect("the gateway listens");
    stream
        .set_read_timeout(Some(Duration::from_secs(20)))
        .unwrap();
    // The gateway may have closed the connection already.
    let _ = stream.write_all(bytes);
    let _ = stream.shutdown(Shutdown::Write);
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response);
    String::from_utf8_lossy(&response).into_owned()
}

fn bytes_of(request: &Request) -> Vec<u8> {
    let mut text = format!("{} {} HTTP/1.1\r\n", request.method, request.target());
    text.push_str("connection: close\r\n");
    text.push_str(&format!("content-length: {}\r\n", request.body.len()));
    for (name, value) in &request.headers {
        text.push_str(&format!("{name}: {value}\r\n"));
    }
    text.push_str("\r\n");
    [text.as_bytes(), &request.body].concat()
}

/// The `ROUNDS` environment variable sets the number of requests.
#[test]
fn fuzzed_requests_are_refused_without_a_crash() {
    let vault = shared();
    let (s3, secret) = (&vault.s3, &*vault.path("secret"));
    let mut rng = rng();
    let forger = S3 {
        secret: "0".repeat(64),
        ..s3.clone()
    };
    let xml = b"<Delete><Object><Key>secret</Key></Object></Delete>";
    for _ in 0..number("ROUNDS", 300) {
        let mut request = match rng.random_range(0..4) {
            0 => get(secret),
            1 => put(&vault.path("random"), b"5\r\nhello\r\n0\r\n\r\n"),
            2 => Request {
                method: "POST",
                query: vec![("delete".into(), String::new())],
                ..put(&vault.root(), xml)
            },
            _ => Request {
                query: vec![("tagging".into(), String::new())],
                ..put(secret, b"<Tagging><TagSet/></Tagging>")
            },
        };
        let payload = ["UNSIGNED-PAYLOAD", "STREAMING-UNSIGNED-PAYLOAD-TRAILER"];
        let payload = payload[rng.random_range(0..2)];
        match rng.random_bool(0.3) {
            true => forger.presign_at(&mut request, 60, super::now()),
            false => drop(forger.sign_at(&mut request, payload, super::now())),
        }
        let mut bytes = bytes_of(&request);
        for _ in 0..rng.random_range(1..6) {
            let at = rng.random_range(0..bytes.len());
            match rng.random_range(0..4) {
                0 => bytes[at] = rng.random(),
                1 if bytes.len() > 1 => drop(bytes.remove(at)),
                2 => bytes.insert(at, rng.random()),
                _ => bytes.truncate(at.max(1)),
            }
        }
        let response = raw(s3, &bytes);
        let shown = String::from_utf8_lossy(&bytes);
        assert!(!response.contains("the ring"), "{shown}");
        // As in S3, an unsigned DeleteObjects is refused key by key.
        if response.contains("<Code>AccessDenied</Code>") && !response.contains("<Deleted>") {
            continue;
        }
        for served in ["HTTP/1.1 2", "HTTP/1.1 5"] {
            let missing = response.starts_with("HTTP/1.1 501");
            assert!(
                missing || !response.starts_with(served),
                "{shown}\\n{response}"
            );
        }
    }
    vault.assert_no_key("random");
    assert!(s3.call("GET", secret, b"").text.ends_with("the ring"));
    assert!(
        !vault.cluster.errors().contains("panicked"),
        "{}",
        vault.cluster.errors()
    );
    assert!(
        !vault.cluster.log().contains("panicked"),
        "{}",
        vault.cluster.log()
    );
}
