//! The long tests of [`crate::hidden_names`].

use ozone_proto::namespace::{LookupRequest, RenewLeasesRequest};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::hidden_names::directory;
use crate::secure;
use crate::secure::{TIMEOUT, UNPRIVILEGED_USER, User};

#[tokio::test]
async fn a_notice_names_only_an_entry_that_its_session_may_list() {
    let cluster = secure::start_with(0, true, "");
    let [root, user] = ["root", UNPRIVILEGED_USER].map(|it| User::new(&cluster, it));
    for (mode, expected) in [(0o755, "secret"), (0o711, ".")] {
        let (dir, session) = (directory(&root, mode).await, user.open_session().await);
        let mut renewal = RenewLeasesRequest {
            session,
            ..Default::default()
        };
        let mut round = async || {
            let Reply::RenewLeases(renewed) =
                user.succeed(Body::RenewLeases(renewal.clone())).await
            else {
                panic!("no renewal");
            };
            renewal.acked_seq = renewed.seq;
            renewed
                .invalidations
                .into_iter()
                .find(|it| it.object_id == dir.parent_id && !it.name.is_empty())
        };
        // Under load, a lease may expire before the change.
        let watch = async {
            for attempt in 0_u32..u32::MAX {
                round().await;
                let mut lookup = user.request(Some(Body::Lookup(LookupRequest {
                    dir: Some(dir),
                    name: "absent".into(),
                    absent_ok: true,
                    ..Default::default()
                })));
                lookup.context.as_mut().unwrap().session = Some(session);
                assert_eq!(user.send(lookup).await.status(), Status::Ok);
                let name = format!("secret{attempt}");
                let notices = async { [round().await, round().await, round().await] };
                let (_, notices) = tokio::join!(root.create(dir, &name, 0o600), notices);
                if let Some(notice) = notices.into_iter().flatten().next() {
                    return notice.name;
                }
            }
            panic!("no notice");
        };
        let name = tokio::time::timeout(TIMEOUT, Box::pin(watch))
            .await
            .unwrap();
        assert!(name.starts_with(expected.as_bytes()), "{mode:o}: {name:?}");
    }
}
