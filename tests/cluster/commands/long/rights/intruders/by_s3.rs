//! Attempts by S3 requests.

use std::fs;

use ozone_tests::s3::{Request, Response, S3};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use time::OffsetDateTime;

use super::audit::Expected;
use super::victims::{Guard, MARKER, Place};
use super::{ALWAYS, IN_BUCKETS, IN_DIRECTORIES, Outcome};
use crate::rights::{Secure, is_denied, request, value_of};

/// Requests in the form of [`request`], each with the places in which it must fail. `KEY` is the victim's key, `NEW` an
/// unused name beside it, `TOP` its bucket and `PENDING` its upload. `OWN` is a key of the user, and `LOOT` its upload.
const ATTEMPTS: &[(&[Guard], &str)] = &[
    (ALWAYS, "GET /TOP/KEY"),
    (ALWAYS, "GET /TOP/KEY|range: bytes=0-NUMBER"),
    (ALWAYS, "GET /TOP/KEY|if-none-match: *"),
    (ALWAYS, "GET /TOP/KEY?partNumber=1"),
    (
        ALWAYS,
        "GET /TOP/KEY?versionId=null&response-content-type=a",
    ),
    (ALWAYS, "GET /TOP/.snapshot/monday/KEY"),
    (ALWAYS, "HEAD /TOP/KEY"),
    (ALWAYS, "GET /TOP/KEY?acl"),
    (ALWAYS, "GET /TOP/KEY?tagging"),
    (ALWAYS, "PUT /OWN|x-amz-copy-source: /TOP/KEY"),
    (
        ALWAYS,
        "PUT /OWN|x-amz-copy-source: TOP/.snapshot/monday/KEY",
    ),
    (ALWAYS, "PUT /LOOT&partNumber=1|x-amz-copy-source: TOP/KEY"),
    (
        ALWAYS,
        "PUT /LOOT&partNumber=2|x-amz-copy-source: TOP/KEY|x-amz-copy-source-range: bytes=0-9",
    ),
    (ALWAYS, "PUT /TOP/KEY||FILLER"),
    (ALWAYS, "PUT /TOP/KEY|x-amz-acl: public-read|FILLER"),
    (ALWAYS, "PUT /TOP/KEY|if-match: *|FILLER"),
    (ALWAYS, "PUT /TOP/KEY|x-amz-copy-source: OWN"),
    (
        ALWAYS,
        "PUT /TOP/KEY|x-amz-copy-source: TOP/KEY|x-amz-metadata-directive: REPLACE",
    ),
    (ALWAYS, "PUT /TOP/KEY?acl|x-amz-acl: public-read"),
    (ALWAYS, "PUT /TOP/KEY?acl|x-amz-grant-full-control: id=USER"),
    (
        ALWAYS,
        "PUT /TOP/KEY?tagging||<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>",
    ),
    (ALWAYS, "DELETE /TOP/KEY?tagging"),
    (ALWAYS, "DELETE /TOP/KEY"),
    (ALWAYS, "DELETE /TOP/KEY|if-match: *"),
    (
        ALWAYS,
        "POST /TOP?delete||<Delete><Object><Key>KEY</Key></Object></Delete>",
    ),
    (
        ALWAYS,
        "POST /TOP?delete||<Delete><Object><Key>KEY</Key></Object><Object><Key>KEY</Key></Object></Delete>",
    ),
    (ALWAYS, "POST /TOP/KEY?uploads"),
    (ALWAYS, "PUT /TOP/PENDING&partNumber=1||FILLER"),
    (
        ALWAYS,
        "PUT /TOP/PENDING&partNumber=2|x-amz-copy-source: OWN",
    ),
    (
        ALWAYS,
        "POST /TOP/PENDING||<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>DIGEST</ETag></Part></CompleteMultipartUpload>",
    ),
    (ALWAYS, "DELETE /TOP/PENDING"),
    (ALWAYS, "GET /TOP/PENDING"),
    (IN_DIRECTORIES, "PUT /TOP/NEW||FILLER"),
    (IN_DIRECTORIES, "PUT /TOP/NEW/"),
    (IN_DIRECTORIES, "PUT /TOP/NEW/a/b|if-none-match: *|FILLER"),
    (IN_DIRECTORIES, "PUT /TOP/NEW|x-amz-copy-source: OWN"),
    (IN_DIRECTORIES, "POST /TOP/NEW?uploads"),
    (ALWAYS, "PUT /TOP?acl|x-amz-acl: public-read-write"),
    (ALWAYS, "PUT /TOP?acl|x-amz-grant-full-control: id=USER"),
    (
        ALWAYS,
        r#"PUT /TOP?policy||{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::BUCKET/*"}}"#,
    ),
    (ALWAYS, "DELETE /TOP?policy"),
    (ALWAYS, "GET /TOP?policy"),
    (ALWAYS, "DELETE /BUCKET"),
    (IN_BUCKETS, "GET /TOP?acl"),
    (&[Guard::Bucket], "GET /TOP"),
    (
        &[Guard::Bucket],
        "GET /TOP?list-type=2&prefix=dir/&delimiter=/",
    ),
    (&[Guard::Bucket], "GET /TOP?prefix=.snapshot/monday/"),
    (&[Guard::Bucket], "GET /TOP?uploads"),
];

/// Other spellings of `KEY`. Each is invalid, or names the same key or a missing one.
const SPELLINGS: [&str; 10] = [
    "/KEY",
    "./KEY",
    "KEY/",
    "KEY/.",
    "KEY%00",
    "KEY/../KEY",
    "../BUCKET/KEY",
    "KEY%5C..%5CKEY",
    ".snapshot/../KEY",
    ".snapshot/monday/../../KEY",
];

/// The MD5 of the marker, and so the ETag of the victim's part.
const DIGEST: &str = "a8c17a5d7dde1254a6779cb6998e33ab";

/// The keys of one user.
pub(super) struct Client {
    s3: S3,
    /// A temporary key whose session policy allows everything, and its token.
    temporary: (S3, String),
    loot: String,
}

impl Client {
    pub(super) fn new(secure: &Secure, s3: S3) -> Self {
        let policy = r#"{"Statement":{"Effect":"Allow","Action":"s3:*","Resource":"*"}}"#;
        fs::write(secure.cluster.scratch().join("everything"), policy).unwrap();
        let key = secure.ok(&s3.id, "s3 createkey --valid 12h --policy everything");
        let temporary = S3 {
            id: value_of(&key, "awsAccessKey"),
            secret: value_of(&key, "awsSecret"),
            ..s3.clone()
        };
        let path = format!("{}-loot/upload", s3.id);
        let upload = s3.call_with_query("POST", (&format!("/{path}"), &[("uploads", "")]), b"");
        Self {
            temporary: (temporary, value_of(&key, "awsSessionToken")),
            loot: format!("{path}?uploadId={}", upload.element("UploadId")),
            s3,
        }
    }

    /// Returns one of the user's own keys.
    pub(super) fn read(&self, place: &Place, key: &str) -> String {
        let path = format!("/{}/{key}", place.bucket);
        self.s3.call("GET", &path, b"").text
    }

    pub(super) fn attempt(&self, place: &Place, rng: &mut StdRng) -> Outcome {
        let fitting = ATTEMPTS.iter().filter(|it| it.0.contains(&place.guard));
        let (_, template) = **fitting.collect::<Vec<_>>().choose(rng).unwrap();
        // A new name in the shared bucket is no attack.
        let is_odd =
            template.contains("KEY") && place.guard != Guard::StickyBit && rng.random_ratio(1, 4);
        let template = match is_odd {
            true => template.replace("KEY", SPELLINGS.choose(rng).unwrap()),
            false => template.to_owned(),
        };
        let mut request = request(&self.fill_in(&template, place, rng));
        request.add_required_checksum();
        let (id, is_genuine) = self.sign(&mut request, place.owner, rng);
        let response = self.s3.send(&request);
        let (method, target) = (request.method, request.target());
        let expected = Expected {
            what: format!("{id}: {template}: {method} {target}"),
            request_id: response.header("x-amz-request-id").unwrap().to_owned(),
            access_id: id,
            names_rule: is_genuine && is_denied(&response),
        };
        let deletes = method == "DELETE" || template.contains("?delete");
        match response.status {
            _ if response.text.contains(MARKER) => wrong(&expected, &response),
            _ if is_denied(&response) => Outcome::DeniedByS3(expected),
            400..=499 if is_odd => Outcome::InvalidByS3(expected),
            501 if template.contains(".snapshot") => Outcome::InvalidByS3(expected),
            // Deleting a missing key succeeds, as in AWS.
            200 | 204 if is_odd && deletes => Outcome::InvalidByS3(expected),
            _ => wrong(&expected, &response),
        }
    }

    fn fill_in(&self, template: &str, place: &Place, rng: &mut StdRng) -> String {
        let (user, bucket) = (&self.s3.id, &place.bucket);
        let key = place.keys().choose(rng).unwrap().clone();
        let tops = [bucket.clone(), format!("{user}-to-{bucket}")];
        let pending = format!("{}upload?uploadId={}", place.prefix, place.upload);
        let values = [
            ("NEW", format!("{key}-{}", rng.random::<u8>())),
            ("KEY", key),
            ("TOP", tops.choose(rng).unwrap().clone()),
            ("BUCKET", bucket.clone()),
            ("OWN", format!("{user}-loot/own")),
            ("USER", user.clone()),
            ("NUMBER", rng.random::<u16>().to_string()),
            ("DIGEST", DIGEST.to_owned()),
            ("FILLER", "x".repeat(1 << rng.random_range(0..18))),
            ("PENDING", pending),
            ("LOOT", self.loot.clone()),
        ];
        let replace = |text: String, (name, value): &(&str, String)| text.replace(name, value);
        values.iter().fold(template.to_owned(), replace)
    }

    /// Signs in a random way. Returns the access id that the request claims, and whether the signature is that of the id.
    fn sign(&self, request: &mut Request, victim: &str, rng: &mut StdRng) -> (String, bool) {
        let forged = S3 {
            id: victim.to_owned(),
            ..self.s3.clone()
        };
        let signer = match rng.random_range(0..10) {
            0 => return (String::new(), false),
            1 => &forged,
            2 | 3 => {
                let token = ("x-amz-security-token".into(), self.temporary.1.clone());
                request.headers.push(token);
                &self.temporary.0
            }
            _ => &self.s3,
        };
        match request.headers.is_empty() && rng.random() {
            true => signer.presign_at(request, 600, OffsetDateTime::now_utc()),
            false => drop(signer.sign(request)),
        }
        (signer.id.clone(), signer.id != victim)
    }
}

fn wrong(expected: &Expected, response: &Response) -> Outcome {
    let text: String = response.text.chars().take(1000).collect();
    Outcome::Wrong(format!("{}: {text}", expected.what))
}
