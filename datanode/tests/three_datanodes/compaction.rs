//! Trimmed blocks in repairs and imports, and copies of ranges.

use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use ozone_blockio::{BlockConfig, BlockError, Datanodes, copy_ranges};
use ozone_common::net::TcpNet;
use ozone_disk::{FaultyDisk, RealDisk};
use ozone_model::{Redundancy, Scheme};
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::hdds::{BlockRanges, ContainerBlockId, Pipeline, PipelineId, ReplicationType};
use ozone_proto::namespace::{BlockLocation, BlockSource, Extent, extent::Source};
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{
    CommandStatus, DeleteContainer, ReplicateContainer, TrimBlocks, TrimTransaction,
};
use ozone_rpc::channel::{Channels, ClientIdentity};
use ozone_security::token::AccessMode;
use uuid::Uuid;

use crate::common::client::{BlockWriter, WINDOW, sign};
use crate::common::{data, start_on, until};
use crate::fixture::Fixture;

const CHUNK: u64 = 16 * WINDOW as u64;
/// The part of the block that a trim keeps. The first and the last of its four chunks are wholly dead.
const LIVE: Range<u64> = CHUNK * 3 / 2..CHUNK * 5 / 2;
const COPY: [AccessMode; 2] = [AccessMode::Write, AccessMode::Copy];

async fn store(fixture: &Fixture) -> Vec<u8> {
    let rest = fixture.details(&fixture.others(fixture.leader));
    let mut head = fixture.client(fixture.leader).await;
    let mut block = BlockWriter::new(1, 7);
    for seed in 0..4 {
        block
            .chunk(&mut head, &rest, &data(CHUNK as usize, seed))
            .await;
    }
    fixture.commit(&block).await;
    for member in &fixture.members {
        fixture.read(*member, block.block).await;
    }
    block.written
}

async fn trim(fixture: &Fixture, member: Uuid) -> CommandStatus {
    let block = BlockRanges {
        block: ContainerBlockId {
            container_id: 1,
            local_id: 7,
        },
        bounds: vec![0, LIVE.start, LIVE.end, u64::MAX],
    };
    let transactions = vec![TrimTransaction {
        tx_id: 1,
        container_id: 1,
        blocks: vec![block],
        bcsid: 1,
    }];
    fixture
        .scm
        .execute(member, Body::TrimBlocks(TrimBlocks { transactions }))
        .await
}

async fn await_trimmed(fixture: &Fixture, member: Uuid, bytes: &[u8]) {
    until("a whole, trimmed replica", async || {
        let state = fixture.datanodes[&member]
            .containers()
            .find(1)?
            .block_state(7)
            .unwrap();
        (state.fault.is_none() && state.trimmed == 3 * CHUNK).then_some(())
    })
    .await;
    let mut client = fixture.client(member).await;
    assert!(
        client.read((1, 7), LIVE.start, Some(CHUNK)).await.unwrap()
            == bytes[LIVE.start as usize..LIVE.end as usize]
    );
    assert_eq!(
        client.read((1, 7), 0, None).await.unwrap_err().0,
        Code::RangeTrimmed
    );
    assert!(
        fixture
            .file(member, 7)
            .unwrap()
            .metadata()
            .unwrap()
            .blocks()
            * 512
            < 2 * CHUNK
    );
    fixture
        .scm
        .replica(member, 1, |it| it.used_bytes == CHUNK)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repairs_and_imports_carry_the_holes_of_a_block() {
    let fixture = Fixture::new(&[("hdds.container.scrub.data.scan.interval", "100ms")]).await;
    let bytes = store(&fixture).await;
    let (late, source) = (fixture.members[0], fixture.members[1]);
    for member in fixture.others(late) {
        assert_eq!(trim(&fixture, member).await.deleted_transactions, [1]);
        await_trimmed(&fixture, member, &bytes).await;
    }
    fixture.close(1).await;
    // The first has missed the trim, and the second has not.
    for member in [late, source] {
        std::fs::remove_file(fixture.file(member, 7).unwrap()).unwrap();
        await_trimmed(&fixture, member, &bytes).await;
    }
    let delete = DeleteContainer {
        container_id: 1,
        force: true,
    };
    assert!(
        fixture
            .scm
            .execute(late, Body::DeleteContainer(delete))
            .await
            .success
    );
    let copy = ReplicateContainer {
        yields: false,
        container_id: 1,
        target: Some(fixture.scm.details(late)),
    };
    let status = fixture
        .scm
        .execute(source, Body::ReplicateContainer(copy))
        .await;
    assert!(status.success, "{}", status.message);
    await_trimmed(&fixture, late, &bytes).await;
}

fn locate(
    fixture: &Fixture,
    block: (i64, i64),
    members: &[Uuid],
    modes: &[AccessMode],
) -> BlockLocation {
    let id = PipelineId {
        id: Some(fixture.pipeline.clone()),
        uuid128: None,
    };
    BlockLocation {
        container: block.0 as u64,
        local: block.1 as u64,
        pipeline: Some(Pipeline {
            members: fixture.details(members),
            id,
            ..Default::default()
        }),
        token: sign(fixture.scm.key(), block, u64::MAX, modes.to_vec()),
    }
}

/// Copies `(offset, length)` pairs.
async fn copy(
    source: &BlockLocation,
    target: &BlockLocation,
    ranges: &[(u64, u64)],
) -> Result<BlockSource, Code> {
    let channels = Channels::new(TcpNet::shared(), ClientIdentity::Plaintext);
    let datanodes = Datanodes::new(BlockConfig::default(), Arc::new(channels));
    let extent = |&(offset, length): &(u64, u64)| {
        let block = BlockSource {
            container: 1,
            local: 7,
            offset,
            ..Default::default()
        };
        Extent {
            file_offset: 0,
            length,
            source: Some(Source::Block(block)),
        }
    };
    let extents: Vec<_> = ranges.iter().map(extent).collect();
    copy_ranges(
        &datanodes,
        target,
        std::slice::from_ref(source),
        &extents,
        Vec::new(),
    )
    .await
    .map_err(|error| match error {
        BlockError::Datanode { result, .. } => result,
        other => panic!("{other}"),
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_gathers_scattered_ranges_from_intact_replicas() {
    let mut fixture = Fixture::new(&[]).await;
    let bytes = store(&fixture).await;
    let members = fixture.members.clone();
    let source = locate(&fixture, (1, 7), &members, &[AccessMode::Read]);
    let mut ranges: Vec<_> = (0..20_000)
        .map(|n| (n * 104_729 % (4 * CHUNK - 400), 1 + n % 400))
        .collect();
    ranges.push((1, 4 * CHUNK - 1));
    let parts: Vec<_> = ranges
        .iter()
        .map(|&(at, length)| &bytes[at as usize..][..length as usize])
        .collect();
    let copied = copy(&source, &locate(&fixture, (2, 1), &members, &COPY), &ranges)
        .await
        .unwrap();
    assert_eq!((copied.container, copied.local, copied.offset), (2, 1, 0));
    for member in &members {
        assert!(fixture.read(*member, (2, 1)).await == parts.concat());
    }

    fixture.pipeline = fixture.scm.pipeline(&members[..1]).await.0;
    let file = std::fs::File::options()
        .write(true)
        .open(fixture.file(members[0], 7).unwrap())
        .unwrap();
    file.write_all_at(b"damage", 100).unwrap();
    copy(
        &source,
        &locate(&fixture, (3, 1), &members[..1], &COPY),
        &ranges,
    )
    .await
    .unwrap();
    assert!(fixture.read(members[0], (3, 1)).await == parts.concat());
    assert!(fixture.read(members[0], (1, 7)).await == bytes);

    trim(&fixture, members[0]).await;
    let target = locate(&fixture, (3, 2), &members[..1], &COPY);
    assert_eq!(
        copy(&source, &target, &ranges).await,
        Err(Code::RangeTrimmed)
    );
    for invalid in [(0, 1 << 40), (u64::MAX, 2), (0, 0)] {
        assert_eq!(
            copy(&source, &target, &[invalid]).await,
            Err(Code::MalformedRequest)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_copy_with_all_its_tokens_may_use_half_of_the_reserve() {
    let disks = [(); 3].map(|()| FaultyDisk::new(Arc::new(RealDisk)));
    let fixture =
        Fixture::with_starter(async |scm, dir, n| start_on(scm, dir, disks[n].clone()).await).await;
    let bytes = store(&fixture).await;
    disks
        .iter()
        .for_each(|disk| disk.limit_free_space(Some(1_000_000)));
    let refused = fixture
        .client(fixture.leader)
        .await
        .write((1, 8), 0, b"x")
        .await;
    assert_eq!(refused.unwrap_err().0, Code::DiskOutOfSpace);

    let at = |block, modes: &[AccessMode]| locate(&fixture, block, &fixture.members, modes);
    let (source, target, range) = (
        at((1, 7), &[AccessMode::Read]),
        at((2, 1), &COPY),
        [(0, CHUNK)],
    );
    let of_client = at((2, 1), &[AccessMode::Read, AccessMode::Write]);
    assert_eq!(
        copy(&source, &of_client, &range).await,
        Err(Code::BlockTokenVerificationFailed)
    );
    assert_eq!(
        copy(&at((1, 7), &COPY), &target, &range).await,
        Err(Code::BlockTokenVerificationFailed)
    );
    copy(&source, &target, &range).await.unwrap();
    for member in &fixture.members {
        assert!(fixture.read(*member, (2, 1)).await == bytes[..CHUNK as usize]);
    }
    assert_eq!(
        copy(&source, &at((2, 2), &COPY), &range).await,
        Err(Code::DiskOutOfSpace)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_copy_to_stripes_excludes_the_member_that_is_down() {
    let fixture = Fixture::new(&[]).await;
    store(&fixture).await;
    let members = fixture.members.clone();
    let source = locate(&fixture, (1, 7), &members[..1], &[AccessMode::Read]);
    let mut target = locate(&fixture, (2, 1), &members, &COPY);
    let pipeline = target.pipeline.as_mut().unwrap();
    pipeline.set_type(ReplicationType::Ec);
    pipeline.ec_replication_config = Redundancy::ErasureCoded(Scheme::RS_3_2).ec_config();
    pipeline.member_replica_indexes = vec![1, 2, 3];
    for port in &mut pipeline.members[2].ports {
        port.value = 1;
    }

    let channels = Channels::new(TcpNet::shared(), ClientIdentity::Plaintext);
    let datanodes = Datanodes::new(BlockConfig::default(), Arc::new(channels));
    let extent = Extent {
        length: CHUNK,
        source: Some(Source::Block(BlockSource {
            container: 1,
            local: 7,
            ..Default::default()
        })),
        file_offset: 0,
    };
    copy_ranges(&datanodes, &target, &[source], &[extent], Vec::new())
        .await
        .unwrap_err();
    until("the exclusion of that member alone", async || {
        (datanodes.exclude_list().list()?.datanodes == [members[2].to_string()]).then_some(())
    })
    .await;
}
