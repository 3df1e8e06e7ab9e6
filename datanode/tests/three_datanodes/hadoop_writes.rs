//! Requests with the token of a Hadoop writer, including those that the published client never sends.

use ozone_common::clock::{Clock, SystemClock};
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::{ContainerCommandRequestProto, Result as Code};
use ozone_security::token::AccessMode;

use crate::common::Client;
use crate::common::client::{chunk_info, claims};
use crate::fixture::Fixture;

const BLOCK: (i64, i64) = (1, 7);

fn token(client: &Client) -> String {
    let mut secret = claims(
        BLOCK,
        SystemClock::new().wall_ms() + 600_000,
        vec![AccessMode::Read],
    );
    secret.pipeline = Some(client.pipeline.clone());
    secret.sign(&client.key).encode_text()
}

async fn send(client: &mut Client, mut request: ContainerCommandRequestProto) -> Code {
    (request.pipeline_id, request.encoded_token) = (None, Some(token(client)));
    client.call(request).await.result()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_replicates_and_commits_only_verified_chunks() {
    let fixture = Fixture::new(&[]).await;
    let mut entry = fixture.client(fixture.others(fixture.leader)[0]).await;
    let write = entry.write_request(BLOCK, 0, b"bytes", &[]);
    let [put, other] =
        [b"bytes", b"other"].map(|data| entry.put_request(BLOCK, vec![chunk_info(0, data)], false));

    // A request that names the pipeline is a native one, which this token does not allow.
    let direct = ContainerCommandRequestProto {
        encoded_token: Some(token(&entry)),
        ..write.clone()
    };
    assert_eq!(
        entry.call(direct).await.result(),
        Code::BlockTokenVerificationFailed
    );
    let mut damaged = write.clone();
    if let Some(Body::WriteChunk(chunk)) = &mut damaged.body {
        chunk.data = Some("bites".into());
    }
    for (request, code) in [
        (&damaged, Code::ChecksumMismatch),
        (&put, Code::MalformedRequest),
        (&write, Code::Success),
        (&other, Code::ChunkFileInconsistency),
        (&write, Code::Success),
        (&put, Code::Success),
        (&put, Code::Success),
    ] {
        assert_eq!(send(&mut entry, request.clone()).await, code);
    }
    for member in &fixture.members {
        assert_eq!(fixture.read(*member, BLOCK).await, b"bytes");
    }
}
