//! One request returns the extent maps of many files.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;

use ozone_client::objects::KeyName;
use ozone_client::proto::{GetExtentsRequest, Inode};
use ozone_client::wire::om::{Status, om_request, om_response};
use ozone_client::{Client, ClientConfig, Ofs};
use ozone_common::caller::Caller;
use ozone_tests::content::write_durably;
use ozone_tests::{Cluster, ClusterOptions};

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_has_only_current_files_of_one_bucket_that_the_caller_may_read() {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.acl.enabled=true".to_owned()],
        ..ClusterOptions::single_replica()
    });
    let bucket = cluster.bucket("vol", "a-bucket");
    cluster.bucket("vol", "b-bucket");
    cluster.sh("volume addacl -a user:frodo:rl vol");
    cluster.sh("bucket addacl -a user:frodo:rl vol/a-bucket");
    let config = ClientConfig::new(vec![cluster.om_address().to_owned()]);
    let client = Client::connect(config).await.unwrap();
    let ofs = Ofs::new(client.clone(), false);
    let names = [
        "a-bucket/first",
        "a-bucket/second",
        "a-bucket/gone",
        "a-bucket/private",
        "a-bucket/changed",
        "b-bucket/other",
    ];
    let mut files = Vec::new();
    for name in names {
        let path = bucket.with_file_name(name);
        fs::write(&path, name).unwrap();
        let mode = if name.ends_with("private") {
            0o600
        } else {
            0o644
        };
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        File::open(path).unwrap().sync_all().unwrap();
        let status = ofs
            .status(&ofs.path(&format!("/vol/{name}")).unwrap())
            .await;
        files.push(status.unwrap().inode.unwrap());
    }
    write_durably(&bucket.join("changed"), b"a-bucket/CHANGED").unwrap();
    files[2].r#ref.as_mut().unwrap().object_id += 1 << 30;

    let readers = client.data().readers(files.clone()).await.unwrap();
    let found: Vec<_> = readers.into_iter().flatten().collect();
    let mut contents = Vec::new();
    for read in client.data().read_files(&found) {
        contents.push(read.await.unwrap());
    }
    assert_eq!(contents, [names[0], names[1], names[3]]);

    let frodo = client.as_caller(Caller::named("frodo"));
    let fetch = |picked: &[usize]| {
        frodo
            .data()
            .readers(picked.iter().map(|n| files[*n].clone()).collect())
    };
    assert!(fetch(&[0, 1]).await.unwrap().iter().all(Option::is_some));
    let refused = fetch(&[0, 3]).await.unwrap_err();
    assert_eq!(refused.om_status(), Some(Status::PermissionDenied));
    // A missing file does not end the check.
    fetch(&[0, 2, 3]).await.unwrap_err();
    check_hidden_tags(&client, &frodo, &files).await;
}

/// A neighbour whose tags `user` may read does not reveal those of the first file.
async fn check_hidden_tags(admin: &Client, user: &Client, files: &[Inode]) {
    let name = KeyName {
        volume: "vol",
        bucket: "a-bucket",
        key: "first",
    };
    let tags = [("project".to_owned(), "ring".to_owned())];
    admin.objects().set_tags(name, &tags).await.unwrap();
    let shows_tags = async || {
        let request = om_request::Body::GetExtents(GetExtentsRequest {
            r#ref: files[0].r#ref.clone(),
            neighbours: files[1].r#ref.iter().cloned().collect(),
            ..Default::default()
        });
        let row = user.call_om(request, |reply| match reply {
            om_response::Body::GetExtents(map) => map.inode?.row,
            _ => None,
        });
        !row.await.unwrap().tags.is_empty()
    };
    assert!(shows_tags().await);
    let policy = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Principal": "*",
        "Action": "s3:GetObjectTagging", "Resource": "arn:aws:s3:::a-bucket/first"}]}"#;
    admin
        .objects()
        .set_bucket_policy("vol", "a-bucket", policy)
        .await
        .unwrap();
    assert!(!shows_tags().await);
}
