//! The data of each user, and a description of it that any change would alter.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use ozone_tests::s3::S3;
use ozone_tests::shell::run;

use crate::rights::{ADMIN, Secure};

/// The content of every private key, once or many times.
pub(super) const MARKER: &str = "the-private-diary";
/// Name and number of markers: one key is inline, and one has a block.
const KEYS: [(&str, usize); 2] = [("small", 1), ("dir/large", 10_000)];

/// The only protection of the keys in a place.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Guard {
    /// The default ACL of a bucket.
    Bucket,
    /// The keys' own ACLs, in a bucket that all users may list.
    Keys,
    /// A private directory in the shared bucket. Its files are open to all.
    Directory,
    /// The files' modes and the sticky bit of the shared bucket, in which all users may create files.
    StickyBit,
}

/// Keys of one user with a common prefix.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) owner: &'static str,
    pub(super) guard: Guard,
    pub(super) bucket: String,
    pub(super) prefix: String,
    /// The id of an unfinished upload to the key `upload`.
    pub(super) upload: String,
}

impl Place {
    pub(super) fn keys(&self) -> [String; 2] {
        KEYS.map(|(name, _)| format!("{}{name}", self.prefix))
    }

    fn fill(&mut self, s3: &S3) {
        let call = |method, key: &str, query: &[(&str, &str)], body: &str| {
            let path = format!("/{}/{}{key}", self.bucket, self.prefix);
            let tags = [("x-amz-tagging", "kind=private")];
            let headers = &tags[..usize::from(query.is_empty())];
            let response = s3.call_with_headers((method, &path, query), headers, body.as_bytes());
            assert_eq!(response.status, 200, "{path}: {}", response.text);
            response
        };
        for (name, count) in KEYS {
            call("PUT", name, &[], &MARKER.repeat(count));
        }
        let upload = call("POST", "upload", &[("uploads", "")], "");
        let upload = upload.element("UploadId");
        let part = [("partNumber", "1"), ("uploadId", upload)];
        call("PUT", "upload", &part, MARKER);
        self.upload = upload.to_owned();
    }
}

/// Returns the path of a bucket in the mount.
fn mounted(secure: &Secure, bucket: &str) -> PathBuf {
    secure.cluster.mountpoint().join("s3v").join(bucket)
}

/// Creates the places of all users. Each user also gets the bucket `USER-loot` with the key `own`, and a link
/// `USER-to-BUCKET` to every bucket of the others.
pub(super) fn create(secure: &Secure, users: &[(&'static str, S3)]) -> Vec<Place> {
    for (user, s3) in users {
        assert_eq!(s3.call("PUT", &format!("/{user}-loot"), b"").status, 200);
    }
    for open in [
        mounted(secure, "shared"),
        secure.cluster.scratch().join("links"),
    ] {
        fs::create_dir(&open).unwrap();
        fs::set_permissions(open, Permissions::from_mode(0o1777)).unwrap();
    }
    let mut places = Vec::new();
    for (at, (user, s3)) in users.iter().enumerate() {
        let mut layouts = ["FILE_SYSTEM_OPTIMIZED", "OBJECT_STORE"];
        layouts.rotate_left(at % 2);
        places.extend(create_places(secure, (user, s3), layouts));
    }
    secure.ok(ADMIN, "sh snapshot create s3v/shared monday");
    for (user, _) in users {
        let mut buckets: Vec<_> = places.iter().map(|place| &place.bucket).collect();
        buckets.sort();
        buckets.dedup();
        let link = |bucket| format!("bucket link s3v/{bucket} s3v/{user}-to-{bucket}");
        secure.execute(user, buckets.into_iter().map(link));
    }
    places
}

fn create_places(
    secure: &Secure,
    (user, s3): (&'static str, &S3),
    [closed, listed]: [&str; 2],
) -> [Place; 4] {
    let buckets = [
        format!("bucket create s3v/{user}-closed -l {closed} --space-quota 1GB"),
        format!("bucket create s3v/{user}-listed -l {listed} --space-quota 1GB"),
        format!("bucket addacl -a world::rl s3v/{user}-listed"),
        format!("key put s3v/{user}-loot/own input"),
    ];
    secure.execute(user, buckets);
    let script = format!("cd s3v/shared && mkdir -m 700 {user} {user}-dir && echo > {user}-own");
    assert!(secure.may_in_mount(user, &script));
    let places = [
        (Guard::Bucket, format!("{user}-closed"), String::new()),
        (Guard::Keys, format!("{user}-listed"), String::new()),
        (Guard::Directory, "shared".into(), format!("{user}/")),
        (Guard::StickyBit, "shared".into(), format!("{user}-")),
    ];
    let places = places.map(|(guard, bucket, prefix)| {
        let mut place = Place {
            owner: user,
            guard,
            bucket,
            prefix,
            upload: String::new(),
        };
        place.fill(s3);
        place
    });
    let script = format!("cd s3v/shared/{user} && chmod 666 small dir/large");
    assert!(secure.may_in_mount(user, &script));
    let snapshot = |bucket| format!("snapshot create s3v/{user}-{bucket} monday");
    secure.execute(user, ["closed", "listed"].map(snapshot));
    places
}

/// Returns content, attributes, ACLs, tags, uploads, policies, snapshots, quotas and usage. `s3` is the key of root.
pub(super) fn describe(secure: &Secure, s3: &S3, places: &[Place]) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut get = |path: String, query: &[(&str, &str)]| {
        let response = s3.call_with_query("GET", (&path, query), b"");
        let text = match response.code() {
            "" => String::from_utf8_lossy(&response.body).replace(MARKER, "M"),
            code => code.to_owned(),
        };
        found.insert(format!("{path} {query:?}"), text);
    };
    for place in places {
        let bucket = format!("/{}", place.bucket);
        for parameter in ["prefix", "acl", "policy", "uploads"] {
            get(bucket.clone(), &[(parameter, "")]);
        }
        for key in place.keys() {
            for query in [&[][..], &[("acl", "")], &[("tagging", "")]] {
                get(format!("{bucket}/{key}"), query);
            }
        }
        let upload = format!("{bucket}/{}upload", place.prefix);
        get(upload, &[("uploadId", &place.upload)]);
        get(format!("/{}-loot", place.owner), &[]);
    }
    found.insert("buckets".into(), secure.ok(ADMIN, "sh bucket list s3v"));
    for bucket in places.iter().map(|place| &place.bucket) {
        let attributes = || {
            let format = "%p %i %m %U %G %n %s %T@ %C@\n";
            let arguments = [".", ".snapshot", "-printf", format];
            run(&mounted(secure, bucket), "find", &arguments)
        };
        found.entry(bucket.clone()).or_insert_with(attributes);
    }
    found
}
