//! S3 secrets are encrypted in all files, and a gateway with its own role still uses them.

use std::path::Path;
use std::process::Command;

use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{CreateS3KeyRequest, LookupS3SecretRequest};
use ozone_tests::s3::{Gateway, S3};
use ozone_tests::shell::parse_key;
use ozone_tests::{Daemon, Daemons};

use super::{issue, using, words};
use crate::secure::{self, User};

fn is_on_disk(cluster: &Daemons, text: &str) -> bool {
    let mut grep = Command::new("grep");
    grep.args(["-rqsF", text]).arg(cluster.dir());
    grep.status().unwrap().success()
}

async fn secret_of(gateway: &User, id: &str) -> Option<String> {
    let request = LookupS3SecretRequest {
        access_id: id.to_owned(),
    };
    match gateway.succeed(Body::LookupS3Secret(request)).await {
        Reply::LookupS3Secret(found) => found.secret_key,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_file_holds_a_secret_and_either_copy_of_the_key_suffices() {
    let mut cluster = secure::start(1);
    let file = issue(&cluster, "gateway", &[]);
    let gateway = Gateway::start_with(&cluster, "root", &[&using(&file)]);
    let (s3, content) = (&gateway.s3, vec![7; 100_000]);
    assert_eq!(s3.call("PUT", "/bucket", b"").status, 200);
    assert_eq!(s3.call("PUT", "/bucket/key", &content).status, 200);
    assert!(s3.call("GET", "/bucket/key", b"").body == content);

    let host = User::with_file(&cluster, "root", &file);
    let [id, secret] = parse_key(&cluster.succeed(&words("s3 createkey --console")));
    let lookup = LookupS3SecretRequest {
        access_id: id.clone(),
    };
    let reply = host.call(Body::LookupS3Secret(lookup)).await;
    assert!(reply.message().contains("the role"), "{reply:?}");
    let endpoint = s3.endpoint.clone();
    let refusal = S3 {
        endpoint,
        id,
        secret,
    }
    .call("GET", "/bucket/key", b"");
    assert!(
        refusal.text.contains("only for the console"),
        "{}",
        refusal.text
    );

    let request = host.request(Some(Body::CreateS3Key(CreateS3KeyRequest {
        user: "root".into(),
        parent: Some("root".into()),
        lifetime_seconds: Some(3600),
        ..Default::default()
    })));
    let reply = host.send(request.clone()).await.body;
    assert_eq!(
        host.send(request).await.body,
        reply,
        "a retry gets the same secret"
    );
    let Some(Reply::CreateS3Key(created)) = reply else {
        panic!("{reply:?}");
    };
    let key = created.key;
    let printed = cluster.succeed(&words("s3 getsecret -u ann"));
    let generated = secret_of(&host, "ann").await.unwrap();
    assert!(printed.contains(&generated));
    cluster.succeed(&words("sh snapshot create vol/tree first"));
    assert!(is_on_disk(&cluster, &key.access_id));
    for secret in [&s3.secret, &generated, key.secret()] {
        assert!(!is_on_disk(&cluster, secret), "{secret}");
    }

    cluster.kill9(Daemon::Om);
    let copy = Path::new(cluster.property("ozone.metadata.dirs")).join("om/keys/data.keys");
    std::fs::remove_file(copy).unwrap();
    cluster.start_one(Daemon::Om);
    assert_eq!(secret_of(&host, &key.access_id).await, key.secret);

    cluster.kill9(Daemon::Scm);
    cluster.kill9(Daemon::Om);
    cluster.spawn(Daemon::Om);
    assert_eq!(secret_of(&host, "ann").await, Some(generated));
    cluster.succeed(&words("s3 setsecret -u root -s another-secret"));
    assert_eq!(secret_of(&host, &key.access_id).await, None);
    cluster.start_one(Daemon::Scm);
}
