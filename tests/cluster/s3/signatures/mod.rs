//! Known signature bypasses of object stores. Each is attempted over a raw connection and must have no effect.

mod bodies;
mod hardening;
mod untrusted_input;

use std::time::Duration;

use ozone_tests::s3::{Request, Response, S3, UNSIGNED};
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};
use time::OffsetDateTime;

/// Requests that must all be denied without a signature.
const OPERATIONS: &[(&str, &str)] = &[
    ("GET", "/"),
    ("PUT", "/new-bucket"),
    ("HEAD", "/vault"),
    ("GET", "/vault"),
    ("DELETE", "/vault"),
    ("GET", "/vault?list-type=2"),
    ("GET", "/vault?location"),
    ("GET", "/vault?uploads"),
    ("GET", "/vault?policy"),
    ("POST", "/vault?delete"),
    ("GET", "/vault/secret"),
    ("HEAD", "/vault/secret"),
    ("PUT", "/vault/secret"),
    ("DELETE", "/vault/secret"),
    ("GET", "/vault/secret?tagging"),
    ("PUT", "/vault/secret?tagging"),
    ("DELETE", "/vault/secret?tagging"),
    ("GET", "/vault/secret?acl"),
    ("POST", "/vault/secret?uploads"),
    ("PUT", "/vault/secret?partNumber=1&uploadId=x"),
    ("POST", "/vault/secret?uploadId=x"),
    ("DELETE", "/vault/secret?uploadId=x"),
    ("GET", "/vault/secret?uploadId=x"),
    ("POST", "/vault/secret?select&select-type=2"),
    ("GET", "/vault/secret?attributes"),
    ("GET", "/vault?cors"),
    ("PUT", "/vault?tagging"),
];

/// A bucket with the key `secret`, which no attack may read or change.
pub(crate) struct Vault {
    pub(crate) cluster: Cluster,
    pub(crate) s3: S3,
}

impl Vault {
    pub(crate) fn on(cluster: Cluster) -> Self {
        let s3 = S3::of(&cluster, &cluster.unique("bilbo"));
        let vault = Self { cluster, s3 };
        assert_eq!(vault.s3.call("PUT", &vault.root(), b"").status, 200);
        let put = vault.s3.call("PUT", &vault.path("secret"), b"the ring");
        assert_eq!(put.status, 200);
        vault
    }

    /// Returns the path of the bucket in a request.
    pub(crate) fn root(&self) -> String {
        format!("/{}", self.cluster.unique("vault"))
    }

    /// Returns the path of a key in a request.
    pub(crate) fn path(&self, key: &str) -> String {
        format!("{}/{key}", self.root())
    }

    /// Replaces `/vault` and `vol` in a path by the unique names of this test.
    pub(crate) fn with_unique_names(&self, path: &str) -> String {
        path.replace("/vault", &self.root())
            .replace("vol", &self.cluster.volume())
    }

    /// Asserts that a rejected request created no key.
    #[track_caller]
    pub(crate) fn assert_no_key(&self, key: &str) {
        refused(&self.s3.call("GET", &self.path(key), b""), 404, "NoSuchKey");
        assert_eq!(self.s3.call("GET", &self.path("secret"), b"").status, 200);
    }
}

/// Returns a vault on a shared cluster.
pub(crate) fn shared() -> Vault {
    Vault::on(Cluster::shared_with(ClusterOptions::with_fso_buckets()))
}

pub(crate) fn now() -> OffsetDateTime {
    OffsetDateTime::now_utc()
}

pub(crate) fn put(path: &str, body: &[u8]) -> Request {
    Request {
        method: "PUT",
        path: path.to_owned(),
        body: body.to_vec(),
        ..Request::default()
    }
}

pub(crate) fn get(path: &str) -> Request {
    Request {
        method: "GET",
        path: path.to_owned(),
        ..Request::default()
    }
}

pub(crate) fn header(request: &mut Request, name: &str, value: &str) {
    request.headers.push((name.to_owned(), value.to_owned()));
}

#[track_caller]
pub(crate) fn refused(response: &Response, status: u16, code: &str) {
    assert_eq!(
        (response.status, response.code()),
        (status, code),
        "{}",
        response.text
    );
    assert!(!response.text.contains("the ring"), "{}", response.text);
}

#[test]
fn every_operation_requires_a_signature() {
    let vault = shared();
    let s3 = &vault.s3;
    for (method, target) in OPERATIONS {
        let response = s3.send(&Request {
            method,
            path: vault.with_unique_names(target),
            body: b"<x/>".to_vec(),
            ..Request::default()
        });
        assert_eq!(response.status, 403, "{method} {target}: {}", response.text);
        assert!(!response.text.contains("the ring"), "{method} {target}");
        if *method != "HEAD" {
            assert_eq!(response.code(), "AccessDenied", "{method} {target}");
        }
    }
}

#[test]
fn a_signature_by_another_secret_or_user_is_refused() {
    let vault = shared();
    let (s3, secret) = (&vault.s3, &*vault.path("secret"));
    let forger = S3 {
        secret: "0".repeat(64),
        ..s3.clone()
    };
    refused(
        &forger.call("GET", secret, b""),
        403,
        "SignatureDoesNotMatch",
    );
    refused(
        &forger.call("PUT", &vault.path("forged"), b"x"),
        403,
        "SignatureDoesNotMatch",
    );
    let unknown_user = S3 {
        id: vault.cluster.unique("gollum"),
        ..s3.clone()
    };
    refused(
        &unknown_user.call("GET", secret, b""),
        403,
        "InvalidAccessKeyId",
    );
    let empty = S3 {
        id: String::new(),
        ..s3.clone()
    };
    refused(
        &empty.call("GET", secret, b""),
        400,
        "AuthorizationHeaderMalformed",
    );
    vault.assert_no_key("forged");
}

#[test]
fn a_signature_is_bound_to_method_path_query_and_time() {
    let vault = shared();
    let (s3, secret) = (&vault.s3, &*vault.path("secret"));
    let mut signed = get(secret);
    s3.sign(&mut signed);
    assert_eq!(s3.send(&signed).status, 200);
    let changed: [&dyn Fn(&mut Request); 3] = [
        &|r| r.method = "DELETE",
        &|r| r.path = vault.path("other"),
        &|r| r.query.push(("tagging".into(), String::new())),
    ];
    for change in changed {
        let mut request = signed.clone();
        change(&mut request);
        refused(&s3.send(&request), 403, "SignatureDoesNotMatch");
    }
    for minutes in [-16, 16] {
        let mut request = get(secret);
        let when = now() + Duration::from_secs(0) + time::Duration::minutes(minutes);
        s3.sign_at(&mut request, UNSIGNED, when);
        let response = s3.send(&request);
        refused(&response, 403, "RequestTimeTooSkewed");
        // SDKs use these fields to correct clock skew.
        let server = response.element("ServerTime");
        assert!(
            server.starts_with(&now().year().to_string()),
            "{}",
            response.text
        );
        assert!(response.element("RequestTime").ends_with('Z'));
        assert_eq!(response.element("MaxAllowedSkewMilliseconds"), "900000");
        assert!(response.header("date").is_some());
    }
    vault.assert_no_key("other");
}

#[test]
fn unsigned_amz_headers_are_refused() {
    let vault = shared();
    let (s3, secret) = (&vault.s3, &*vault.path("secret"));
    for name in [
        "x-amz-copy-source",
        "x-amz-meta-snowball-auto-extract",
        "x-amz-tagging",
        "x-amz-acl",
    ] {
        let mut request = put(&vault.path("smuggled"), b"x");
        s3.sign(&mut request);
        header(&mut request, name, secret);
        refused(&s3.send(&request), 403, "AccessDenied");
        let mut presigned = put(&vault.path("smuggled"), b"");
        s3.presign_at(&mut presigned, 60, now());
        header(&mut presigned, name, secret);
        refused(&s3.send(&presigned), 403, "AccessDenied");
    }
    vault.assert_no_key("smuggled");
}

#[test]
fn a_presigned_url_allows_only_its_request_until_it_expires() {
    let vault = shared();
    let (s3, secret) = (&vault.s3, &*vault.path("secret"));
    let mut presigned = get(secret);
    s3.presign_at(&mut presigned, 60, now());
    assert!(s3.send(&presigned).text.ends_with("the ring"));
    let with = |change: &dyn Fn(&mut Request)| {
        let mut request = presigned.clone();
        change(&mut request);
        s3.send(&request)
    };
    let mismatch = "SignatureDoesNotMatch";
    refused(&with(&|r| r.method = "DELETE"), 403, mismatch);
    refused(&with(&|r| r.path = vault.root()), 403, mismatch);
    refused(
        &with(&|r| r.query.push(("versionId".into(), "null".into()))),
        403,
        mismatch,
    );
    let longer: fn(&mut Request) = |r| {
        r.query
            .iter_mut()
            .filter(|q| q.0 == "X-Amz-Expires")
            .for_each(|q| q.1 = "600".into());
    };
    refused(&with(&longer), 403, mismatch);
    let other: fn(&mut Request) = |r| {
        r.query
            .iter_mut()
            .filter(|q| q.0 == "X-Amz-Signature")
            .for_each(|q| q.1 = "0".repeat(64));
    };
    refused(&with(&other), 403, mismatch);
    let unsigned: fn(&mut Request) = |r| r.query.retain(|q| q.0 != "X-Amz-Signature");
    refused(&with(&unsigned), 403, "AccessDenied");
    let both: fn(&mut Request) = |r| header(r, "authorization", "AWS4-HMAC-SHA256 x");
    refused(&with(&both), 400, "InvalidArgument");
    let mut old = get(secret);
    s3.presign_at(&mut old, 60, now() - time::Duration::minutes(2));
    refused(&s3.send(&old), 403, "AccessDenied");
    let mut endless = get(secret);
    s3.presign_at(&mut endless, 604_801, now());
    refused(&s3.send(&endless), 400, "AuthorizationQueryParametersError");
}

#[test]
fn stale_and_malformed_signatures_of_other_schemes_are_refused() {
    let vault = shared();
    let (s3, secret) = (&vault.s3, &*vault.path("secret"));
    let mut second = get(secret);
    header(
        &mut second,
        "authorization",
        &format!("AWS {}:frJIUN8DYpKDtOLCwo//yllqDzg=", s3.id),
    );
    header(&mut second, "date", "Tue, 27 Mar 2007 19:36:42 +0000");
    refused(&s3.send(&second), 403, "RequestTimeTooSkewed");
    let mut presigned = get(secret);
    for (name, value) in [
        ("AWSAccessKeyId", s3.id.as_str()),
        ("Expires", "9999999999"),
        ("Signature", "x"),
    ] {
        presigned.query.push((name.into(), value.into()));
    }
    refused(&s3.send(&presigned), 403, "AccessDenied");
    let mut form = Request {
        method: "POST",
        ..put(
            &vault.root(),
            b"--x\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\nk\r\n--x--\r\n",
        )
    };
    header(&mut form, "content-type", "multipart/form-data; boundary=x");
    refused(&s3.send(&form), 400, "MalformedPOSTRequest");
    let mut twice = get(secret);
    s3.sign(&mut twice);
    let again = twice.headers.last().unwrap().clone();
    twice.headers.push(again);
    refused(&s3.send(&twice), 400, "InvalidArgument");
    let mut sts = get(secret);
    s3.sign(&mut sts);
    let value = &mut sts.headers.last_mut().unwrap().1;
    *value = value.replace("/s3/", "/sts/");
    refused(&s3.send(&sts), 400, "AuthorizationHeaderMalformed");
}

#[test]
fn oversized_and_malformed_input_is_refused() {
    let vault = shared();
    let (s3, secret) = (&vault.s3, &*vault.path("secret"));
    let mut large = get(secret);
    header(&mut large, "x-large", &"x".repeat(20 << 10));
    s3.sign(&mut large);
    refused(&s3.send(&large), 400, "RequestHeaderSectionTooLarge");
    let mut huge = get(secret);
    header(&mut huge, "x-huge", &"x".repeat(1 << 20));
    s3.sign(&mut huge);
    assert_eq!(s3.send(&huge).status, 431);
    let bomb = "<!DOCTYPE x [<!ENTITY a \"aaaaaaaaaa\"><!ENTITY b \"&a;&a;&a;&a;\">]><Delete><Object><Key>&b;</Key></Object></Delete>";
    let mut delete = Request {
        method: "POST",
        query: vec![("delete".into(), String::new())],
        ..put(&vault.root(), bomb.as_bytes())
    };
    s3.sign(&mut delete);
    refused(&s3.send(&delete), 400, "MalformedXML");
    let mut nonsense = put(secret, b"x");
    header(&mut nonsense, "x-amz-decoded-content-length", "-1");
    s3.sign(&mut nonsense);
    assert!((400..500).contains(&s3.send(&nonsense).status));
    assert!(s3.call("GET", secret, b"").text.ends_with("the ring"));
}

#[test]
fn a_revoked_secret_stops_working_within_seconds() {
    let cluster = Cluster::shared();
    let (user, bucket) = (&*cluster.unique("bilbo"), &*cluster.unique("/vault"));
    let s3 = S3::of(&cluster, user);
    assert_eq!(s3.call("PUT", bucket, b"").status, 200);
    let again = cluster.ozone(&["s3", "getsecret", "-u", user]);
    assert_eq!(again.status.code(), Some(255));
    let stderr = String::from_utf8_lossy(&again.stderr).into_owned();
    assert!(stderr.starts_with("S3_SECRET_ALREADY_EXISTS"), "{stderr}");
    let revoke = cluster.ozone(&["s3", "revokesecret", "-u", user, "-y"]);
    assert_eq!(
        String::from_utf8_lossy(&revoke.stdout),
        "S3 secret revoked.\n"
    );
    wait_for(Duration::from_secs(30), || {
        match s3.call("GET", bucket, b"").code() {
            "InvalidAccessKeyId" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let set = cluster.ozone(&["s3", "setsecret", "-u", user, "-s", "a new secret"]);
    assert!(set.status.success());
    let renewed = S3 {
        secret: "a new secret".to_owned(),
        ..s3.clone()
    };
    assert_eq!(renewed.call("GET", bucket, b"").status, 200);
    refused(&s3.call("GET", bucket, b""), 403, "SignatureDoesNotMatch");
}
