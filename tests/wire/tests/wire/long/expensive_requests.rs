//! Small but expensive requests: the OM serves or rejects them, and replays its log after `kill -9`. Cost is measured
//! as CPU time of the OM, which an overloaded machine does not inflate.

use std::time::Duration;

use ozone_proto::namespace::batch_part::Change;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::*;
use ozone_tests::{Daemon, Daemons};

use crate::probe::Probes;
use crate::secure::{self, UNPRIVILEGED_USER, User, byte_at, key};

/// Far above the cost of each request here, and far below that of an unbounded one.
const CPU_LIMIT: Duration = Duration::from_secs(10);
/// Maximum extent length in bytes.
const MAX_EXTENT_BYTES: u64 = 64 << 30;

struct Fixture {
    cluster: Daemons,
    user: User,
    tree: DirRef,
}

impl Fixture {
    /// User-mode CPU time of the OM: field 14 of its `stat`, in hundredths of a second.
    fn cpu(&self) -> Duration {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.cluster.pid(Daemon::Om)))
            .unwrap();
        Duration::from_millis(10) * stat.split(' ').nth(13).unwrap().parse().unwrap()
    }

    async fn expect(&self, name: &str, body: Body, status: Status) -> Option<Reply> {
        let (bytes, before) = (body.encoded_len(), self.cpu());
        let reply = self.user.call(body).await;
        let cost = self.cpu() - before;
        println!(
            "{name:>32}: {bytes:7} bytes, {cost:?} of CPU, {:?}",
            reply.status()
        );
        assert_eq!(reply.status(), status, "{name}: {}", reply.message());
        assert!(cost < CPU_LIMIT, "{name}");
        reply.body
    }

    /// A block that outlives its session, because a key refers to it.
    async fn block(&self) -> Option<extent::Source> {
        for _ in 0..10 {
            let (
                _,
                BlockLocation {
                    container, local, ..
                },
            ) = self.user.allocate(self.tree).await;
            let source = Some(extent::Source::Block(BlockSource {
                container,
                local,
                ..Default::default()
            }));
            let extents = vec![Extent {
                source: source.clone(),
                ..byte_at(0)
            }];
            let key_args = KeyArgs {
                extents,
                ..key("anchor")
            };
            if self
                .user
                .call(Body::PutKey(PutKeyRequest { key_args }))
                .await
                .status()
                == Status::Ok
            {
                return source;
            }
        }
        panic!("cannot commit a key that references a block");
    }

    async fn huge_ranges(&self) {
        let (file, source) = (
            self.user.create(self.tree, "ranges", 0o644).await,
            self.block().await,
        );
        let extent = |file_offset, length| Extent {
            file_offset,
            length,
            source: source.clone(),
        };
        let commit = |extents, holes| {
            Body::Commit(CommitRequest {
                r#ref: file.r#ref.clone(),
                extents,
                holes,
                ..Default::default()
            })
        };
        let everything = || {
            vec![ByteRange {
                offset: 0,
                length: u64::MAX,
            }]
        };
        let long = (0..40)
            .map(|n| extent(n * MAX_EXTENT_BYTES, MAX_EXTENT_BYTES))
            .collect();
        self.expect("40 extents of 64 GiB", commit(long, vec![]), Status::Ok)
            .await;
        self.expect(
            "a hole of 2^64 bytes",
            commit(vec![], everything()),
            Status::Ok,
        )
        .await;
        for round in 0..4 {
            let scattered = (0..17_000).map(|n| extent((round * 17_000 + n) << 22, 1));
            self.expect(
                "17,000 scattered extents",
                commit(scattered.collect(), vec![]),
                Status::Ok,
            )
            .await;
        }
        let replacement = commit(vec![byte_at(0)], everything());
        self.expect(
            "replacing all of them at once",
            replacement,
            Status::InvalidRequest,
        )
        .await;
        let hole = ByteRange {
            offset: 0,
            length: 20_000 << 22,
        };
        self.expect(
            "replacing 20,000 of them",
            commit(vec![byte_at(0)], vec![hole]),
            Status::Ok,
        )
        .await;
        let scattered = (15_000..20_000).map(|n| extent(n << 22, 1));
        self.expect(
            "extents among deleted rows",
            commit(scattered.collect(), vec![]),
            Status::Ok,
        )
        .await;
    }

    async fn many_attributes(&self) {
        let file = self.user.create(self.tree, "attributes", 0o644).await;
        let attribute = |n| XAttr {
            name: format!("user.{n}").into(),
            ..Default::default()
        };
        let set = |count| SetAttrRequest {
            r#ref: file.r#ref.clone(),
            set_xattrs: (0..count).map(attribute).collect(),
            ..Default::default()
        };
        for (count, status) in [
            (25_000, Status::InvalidRequest),
            (19_000, Status::NoSpace),
            (5000, Status::NoSpace),
            (1000, Status::Ok),
        ] {
            self.expect(
                &format!("{count} attributes"),
                Body::SetAttr(set(count)),
                status,
            )
            .await;
        }
        let part = BatchPart {
            change: Some(Change::SetAttr(set(0))),
            ..Default::default()
        };
        for (count, status) in [(19_000, Status::InvalidRequest), (100, Status::Ok)] {
            let batch = Body::Batch(BatchRequest {
                parts: vec![part.clone(); count],
                ..Default::default()
            });
            self.expect(&format!("{count} changes of that file"), batch, status)
                .await;
        }
    }

    async fn list_nested(&self, deepest: &str) {
        let KeyArgs {
            volume_name,
            bucket_name,
            ..
        } = key("");
        let keys = ListKeysRequest {
            volume_name: volume_name.clone(),
            bucket_name: bucket_name.clone(),
            count: Some(i32::MAX),
            ..Default::default()
        };
        self.expect(
            "recursive list of keys",
            Body::ListKeysRequest(keys),
            Status::Ok,
        )
        .await;
        let objects = ListObjectsRequest {
            volume_name,
            bucket_name,
            limit: Some(u32::MAX),
            ..Default::default()
        };
        let listed = self
            .expect(
                "recursive list of objects",
                Body::ListObjects(objects),
                Status::Ok,
            )
            .await;
        assert!(
            matches!(listed, Some(Reply::ListObjects(page)) if page.objects.iter().any(|object| object.key() == deepest))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn om_survives_expensive_requests_and_restarts() {
    let cluster = secure::start(1);
    let user = User::new(&cluster, UNPRIVILEGED_USER);
    let probes = Probes::start(&cluster, &[Daemon::Om], &user);
    let mut fixture = Fixture {
        tree: user.bucket("tree").await,
        cluster,
        user,
    };
    fixture.huge_ranges().await;
    fixture.many_attributes().await;
    let deepest = format!("{}key", "d/".repeat(3000));
    let put = Body::PutKey(PutKeyRequest {
        key_args: key(&deepest),
    });
    fixture
        .expect("3,000 nested directories", put.clone(), Status::Ok)
        .await;
    fixture.list_nested(&deepest).await;
    // No low-water mark is above this call id: the retry cache could never drop its reply.
    let mut last = fixture.user.request(Some(put));
    last.context.as_mut().unwrap().call_id = Some(u64::MAX);
    assert_eq!(
        fixture.user.send(last).await.status(),
        Status::InvalidRequest
    );
    probes.finish();

    fixture.cluster.kill9(Daemon::Om);
    fixture.cluster.start_one(Daemon::Om);
    assert!(fixture.user.lookup(fixture.tree, "d").await.is_some());
    println!("the restart took {:?} of CPU", fixture.cpu());
    fixture.list_nested(&deepest).await;
    // The extents refer to a block that was never written, so the final fsck would fail.
    fixture.cluster.kill9(Daemon::Om);
}
