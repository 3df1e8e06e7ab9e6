//! The command or request for each entry of the table.

use super::table::Entry;

/// Operation, name in the cell, and action. `@` is the name of a [`Fixture`](super::fixture::Fixture). A line of the shell
/// follows the command's name, a request has the form of [`request`](super::super::request), and a script runs in the mount.
#[rustfmt::skip]
pub(super) const ACTIONS: &[(&str, &[(&str, &str)])] = &[
    ("create a volume", &[("volume create", "@-new"), ("mkdir", "mkdir @-new")]),
    ("describe a volume", &[("volume info", "@")]),
    ("list buckets", &[("bucket list", "s3v"), ("ListBuckets", "GET /"), ("ls", "ls s3v")]),
    ("create a bucket", &[
        ("bucket create", "s3v/@-new"), ("bucket link", "s3v/@ s3v/@-link"),
        ("CreateBucket", "PUT /@-made"), ("mkdir", "mkdir s3v/@-new"),
    ]),
    ("describe a bucket", &[("bucket info", "s3v/@"), ("HeadBucket", "HEAD /@")]),
    ("list keys, uploads and snapshots", &[
        ("key list", "s3v/@"), ("snapshot list", "s3v/@"),
        ("ListObjects", "GET /@"), ("ListMultipartUploads", "GET /@?uploads"), ("ls", "ls s3v/@"),
    ]),
    ("read a key", &[
        ("key get", "s3v/@/key @"), ("key info", "s3v/@/key"), ("key checksum", "s3v/@/key"),
        ("ozone debug replicas chunk-info", "s3v/@/key"),
        ("GetObject", "GET /@/key"), ("HeadObject", "HEAD /@/key"), ("GetObjectTagging", "GET /@/key?tagging"),
        ("cat", "cat s3v/@/key"),
    ]),
    ("create a key", &[
        ("key put", "s3v/@/new input"),
        ("PutObject", "PUT /@/put||new"), ("CreateMultipartUpload", "POST /@/upload?uploads"),
        ("touch", "touch s3v/@/new"), ("mkdir", "mkdir s3v/@/made"), ("ln -s", "ln -s key s3v/@/symlink"),
    ]),
    ("copy a key", &[
        ("key cp", "s3v/@ key copy"), ("CopyObject", "PUT /@/copied|x-amz-copy-source: @/key"),
        ("cp", "cp s3v/@/key s3v/@/copy"),
    ]),
    ("link a file", &[("ln", "ln s3v/@/key s3v/@/link")]),
    ("change tags and attributes", &[
        ("PutObjectTagging", "PUT /@/key?tagging||<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"),
        ("DeleteObjectTagging", "DELETE /@/key?tagging"), ("setfattr", "setfattr -n user.a -v b s3v/@/key"),
    ]),
    ("replace a key", &[
        ("key put", "s3v/@/replaced input"), ("PutObject", "PUT /@/replaced||new"),
        ("truncate", "truncate -s 1 s3v/@/replaced"),
    ]),
    ("rename a key", &[("key rename", "s3v/@ old moved"), ("mv", "mv s3v/@/old s3v/@/moved")]),
    ("delete a key", &[
        ("key delete", "s3v/@/doomed"), ("DeleteObject", "DELETE /@/doomed"),
        ("DeleteObjects", "POST /@?delete||<Delete><Object><Key>old</Key></Object></Delete>"),
        ("rm", "rm -f s3v/@/doomed"),
    ]),
    ("read a key's ACL", &[
        ("key getacl", "s3v/@/key"), ("GetObjectAcl", "GET /@/key?acl"),
        ("getfacl", "getfattr -d -m system.posix_acl s3v/@/key"),
    ]),
    ("change a key's ACL", &[
        ("key addacl", "-a user:lp:r s3v/@/key"), ("key removeacl", "-a user:lp:r s3v/@/key"),
        ("key setacl", "-a user:lp:r s3v/@/key"), ("PutObjectAcl", "PUT /@/key?acl|x-amz-grant-read: id=lp"),
        ("setfacl", "setfattr -n system.posix_acl_access -v 0x0200000001000600ffffffff04000400ffffffff10000400ffffffff20000000ffffffff s3v/@/key"),
        ("chmod", "chmod 600 s3v/@/key"),
    ]),
    ("read a bucket's or a prefix's ACL", &[
        ("bucket getacl", "s3v/@"), ("prefix getacl", "s3v/@/prefix/"), ("GetBucketAcl", "GET /@?acl"),
    ]),
    ("change a bucket's or a prefix's ACL", &[
        ("bucket addacl", "-a user:lp:r s3v/@"), ("prefix addacl", "-a user:lp:r s3v/@/prefix/"),
        ("PutBucketAcl", "PUT /@?acl|x-amz-grant-read: id=lp"), ("chmod", "chmod 2750 s3v/@"),
    ]),
    ("read a volume's ACL", &[("volume getacl", "@")]),
    ("change a volume's ACL", &[("volume addacl", "-a user:lp:r @"), ("chmod", "chmod 2751 @")]),
    ("read or change a policy", &[
        ("ozone s3 setpolicy", "s3v/@ @.json"), ("ozone s3 getpolicy", "s3v/@"), ("ozone s3 deletepolicy", "s3v/@"),
        ("PutBucketPolicy", "PUT /@?policy||POLICY"), ("GetBucketPolicy", "GET /@?policy"),
        ("DeleteBucketPolicy", "DELETE /@?policy"),
    ]),
    ("compare snapshots", &[("snapshot diff", "s3v/@ monday tuesday")]),
    ("change snapshots", &[
        ("snapshot create", "s3v/@ friday"), ("snapshot rename", "s3v/@ monday sunday"), ("snapshot delete", "s3v/@ tuesday"),
    ]),
    ("restore a snapshot", &[("snapshot restore", "s3v/@ wednesday dir --no-undo")]),
    ("change a directory's quota or a bucket's replication", &[
        ("key setquota", "s3v/@/dir --namespace-quota 100"), ("bucket set-replication-config", "s3v/@ -t RATIS -r ONE"),
    ]),
    ("change a bucket's quota or owner", &[
        ("bucket setquota", "s3v/@ --namespace-quota 100"), ("bucket update", "s3v/@ --user lp"), ("chown", "chown lp s3v/@"),
    ]),
    ("change a volume's quota or owner", &[
        ("volume setquota", "@ --namespace-quota 100"), ("volume update", "@ --user lp"), ("chown", "chown lp @"),
    ]),
    ("delete a bucket", &[("bucket delete", "s3v/@-empty"), ("DeleteBucket", "DELETE /@-empty"), ("rmdir", "rmdir s3v/@-empty")]),
    ("delete a volume", &[("volume delete", "@"), ("rmdir", "rmdir @")]),
    ("manage the S3 keys of another user", &[("ozone s3 createkey", "-u lp"), ("ozone s3 listkeys", "-u lp")]),
];

pub(super) fn action(entry: &Entry) -> &'static str {
    let row = ACTIONS.iter().filter(|row| row.0 == entry.operation);
    let found = row.flat_map(|row| row.1).find(|it| it.0 == entry.name);
    found.unwrap_or_else(|| panic!("no action for {entry:?}")).1
}
