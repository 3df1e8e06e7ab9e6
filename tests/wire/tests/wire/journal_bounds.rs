//! The setting of a bucket's journal, and the leader's trimming.

use ozone_client::journal::{Selection, Start};
use ozone_client::wire::om::Status;
use ozone_client::wire::settings::Journal;
use ozone_client::{Client, ClientConfig};
use ozone_common::caller::Caller;
use ozone_tests::scms::TIMEOUT;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

#[test]
fn only_the_owner_changes_the_journal_and_the_leader_trims_it_by_its_age() {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.block.deleting.service.interval=200ms".to_owned()],
        ..ClusterOptions::single_replica()
    });
    cluster.sh("volume create shared");
    cluster.sh("volume addacl -a world::r shared");
    cluster.sh("bucket create shared/owned -u bilbo --journal-size 1MB");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let config = ClientConfig::new(vec![cluster.om_address().to_owned()]);
    let client = runtime.block_on(Client::connect(config)).unwrap();
    let set = |user: &str, setting: Journal| {
        let client = client.as_caller(Caller::named(user));
        let objects = client.objects();
        runtime.block_on(objects.set_bucket_setting("shared", "owned", setting))
    };
    let entries = || {
        let selection = Selection {
            volume: "shared".into(),
            bucket: "owned".into(),
            ..Default::default()
        };
        let mut reader = client.objects().journal(selection, Start::Oldest);
        runtime.block_on(reader.read()).unwrap().entries.len()
    };
    let off = Journal {
        is_off: true,
        ..Default::default()
    };
    let refusal = set("frodo", off).unwrap_err();
    assert_eq!(refusal.om_status(), Some(Status::PermissionDenied));
    cluster.sh("bucket addacl shared/owned -a user:frodo:r");
    assert_eq!(entries(), 1);

    let info = cluster.sh("bucket update shared/owned --journal-age 1s");
    let shown = [r#""maxAge" : "1s""#, r#""maxSize" : "1MB""#];
    assert!(shown.iter().all(|it| info.contains(it)), "{info}");
    wait_for(TIMEOUT, || match entries() {
        0 => Ok(()),
        left => Err(format!("{left} entries")),
    });
    let refusal = cluster.sh_refused("bucket update shared/owned --journal-size 2GB");
    assert!(refusal.contains("1 GiB"), "{refusal}");
    let large = Journal {
        max_bytes: 65 << 20,
        ..Default::default()
    };
    let refusal = set("bilbo", large).unwrap_err();
    assert_eq!(refusal.om_status(), Some(Status::PermissionDenied));
    set("root", large).unwrap();
    set("bilbo", off).unwrap();
    let info = cluster.sh("bucket info shared/owned");
    assert!(info.contains(r#""enabled" : false"#), "{info}");
}
