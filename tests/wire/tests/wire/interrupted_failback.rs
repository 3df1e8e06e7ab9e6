//! A failback that is killed between its fence and its search for changes. No kill finds that moment reliably, so the
//! test sets the fence itself.

use std::fs;

use ozone_client::proto::{MirrorPhase, MirrorRound, MirrorState};
use ozone_client::wire::om::UpdateMirrorRequest;
use ozone_client::{Client, ClientConfig};
use ozone_tests::Cluster;
use ozone_tests::content::write_durably;

/// Fences the bucket `source` of `vol` as the first step of a failback does.
async fn fence(client: &Client, vol: &str) {
    let info = async |name| client.objects().bucket_properties(vol, name).await.unwrap();
    let (source, target) = (info("source").await, info("target").await);
    let id = target.object_id();
    let round = target.mirror.unwrap().complete.unwrap();
    let state = MirrorState {
        phase: MirrorPhase::RollingBack.into(),
        source: format!("{}/{id}", client.cluster_id().unwrap()),
        complete: Some(MirrorRound {
            source_id: round.own_id,
            own_id: round.source_id,
            ..round
        }),
        ..Default::default()
    };
    let request = UpdateMirrorRequest {
        volume_name: vol.into(),
        bucket_name: "source".into(),
        token: source.mirror.map_or(0, |it| it.token),
        state: Some(state),
        snapshot: None,
    };
    client.objects().update_mirror(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_just_before_the_fence_is_discarded_only_on_request() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let [from, to] = ["source", "target"].map(|bucket| format!("{vol}/{bucket}"));
    let failback = ["mirror", "failback", &to, &from];
    let source = cluster.bucket(&vol, "source");
    cluster.succeed(&["mirror", "run", &from, &to]);
    cluster.succeed(&["mirror", "failover", &to]);
    let config = ClientConfig::new(vec![cluster.om_address().to_owned()]);
    let client = Client::connect(config).await.unwrap();
    write_durably(&source.join("late"), b"late").unwrap();

    fence(&client, &vol).await;
    let errors = String::from_utf8(cluster.ozone(&failback).stderr).unwrap();
    assert!(errors.contains("--discard-changes"), "{errors}");
    write_durably(&source.join("writable"), b"").unwrap();

    fence(&client, &vol).await;
    let reversed = cluster.ozone(&["mirror", "run", &to, &from]);
    assert!(!reversed.status.success());
    cluster.succeed(&["mirror", "failover", &from]);
    assert_eq!(fs::read(source.join("late")).unwrap(), b"late");

    fence(&client, &vol).await;
    cluster.succeed(&[&failback[..], &["--discard-changes"]].concat());
    assert_eq!(fs::read_dir(&source).unwrap().count(), 0);
}
