//! Datanodes that are numbered like their units, and a writer that addresses each of them.

use std::collections::HashMap;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use ozone_blockio::erasure::Codec;
use ozone_common::checksum::crc32c;
use ozone_datanode::DatanodeServer;
use ozone_disk::{FaultyDisk, PowerCut, RealDisk};
use ozone_model::Scheme;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{
    DatanodeBlockId, GetBlockRequestProto, Result as Code, Stripes, Type,
};
use ozone_proto::hdds::{BlockRanges, ContainerBlockId, DatanodeDetailsProto};
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{
    CloseContainer, CommandStatus, ContainerReplica, CreateUnit, DeleteBlocks, DeleteContainer,
    DeletedBlocksTransaction, ReconstructUnit, TrimBlocks, TrimTransaction, UnitSource,
};
use tempfile::TempDir;

use crate::common::client::{WINDOW, chunk_info};
use crate::common::{Client, FakeScm, data, find, start, start_on};

pub(crate) const CONTAINER: i64 = 1;
pub(crate) const CELL: u64 = 512 << 10;
pub(crate) const STRIPE: u64 = 3 * CELL;
const PIPELINE: &str = "5f0c1f0e-7a52-4c0b-9a57-3d3f5a1b2c4d";

fn scheme() -> Scheme {
    Scheme::new(3, 2, CELL as u32).unwrap()
}

/// An encoded block. A longer one with the same id continues it.
pub(crate) struct Block {
    pub(crate) local: i64,
    pub(crate) stripes: Stripes,
    units: [Vec<u8>; 5],
}

impl Block {
    pub(crate) fn new(local: i64, length: u64) -> Self {
        let (mut units, mut cell_checksums) = (<[Vec<u8>; 5]>::default(), Vec::new());
        for stripe in data(length as usize, local as u64).chunks(STRIPE as usize) {
            let mut cells = Vec::from_iter(stripe.chunks(CELL as usize));
            let parity = Codec::new(scheme()).encode(&cells);
            cells.resize(3, &[]);
            cells.extend(parity.iter().map(|it| &it[..]));
            for (unit, cell) in units.iter_mut().zip(cells) {
                unit.extend_from_slice(cell);
                cell_checksums.push(crc32c(
                    &chunk_info(0, cell).checksum_data.checksums.concat(),
                ));
            }
        }
        let stripes = Stripes {
            block_group_len: length,
            bytes_per_checksum: WINDOW,
            cell_checksums,
            dead: Vec::new(),
        };
        Self {
            local,
            stripes,
            units,
        }
    }

    pub(crate) fn unit(&self, unit: u32) -> &[u8] {
        &self.units[unit as usize - 1]
    }
}

struct Member {
    server: DatanodeServer,
    disk: Arc<FaultyDisk>,
    dir: TempDir,
}

pub(crate) struct Fixture {
    scm: FakeScm,
    members: HashMap<u32, Member>,
}

impl Fixture {
    /// Starts the first `count` units, open and empty.
    pub(crate) async fn new(count: u32) -> Self {
        let mut fixture = Self {
            scm: FakeScm::start().await,
            members: HashMap::new(),
        };
        for unit in 1..=count {
            let (dir, disk) = (
                tempfile::tempdir().unwrap(),
                FaultyDisk::with_power_cuts(Arc::new(RealDisk)),
            );
            let server = start_on(&fixture.scm, dir.path(), disk.clone()).await;
            fixture.members.insert(unit, Member { server, disk, dir });
            let create = CreateUnit {
                container_id: CONTAINER,
                pipeline_id: PIPELINE.to_owned(),
                replica_index: unit,
                scheme: Some(scheme().into()),
            };
            fixture.succeed(unit, Body::CreateUnit(create)).await;
        }
        fixture
    }

    /// Writes `blocks` to all five units, and closes them.
    pub(crate) async fn closed(blocks: &[Block]) -> Self {
        let fixture = Self::new(5).await;
        for unit in 1..=5 {
            for block in blocks {
                assert_eq!(fixture.write(unit, block).await, Code::Success);
            }
            fixture.close(unit).await;
        }
        fixture
    }

    pub(crate) async fn cut_power(&mut self, unit: u32) {
        let Member { server, disk, dir } = self.members.remove(&unit).unwrap();
        disk.power_off();
        drop(server);
        disk.crash(PowerCut::Clean).unwrap();
        let server = start_on(&self.scm, dir.path(), disk.clone()).await;
        self.members.insert(unit, Member { server, disk, dir });
    }

    pub(crate) async fn restart(&mut self, unit: u32, settings: &[(&str, &str)]) {
        let Member { server, disk, dir } = self.members.remove(&unit).unwrap();
        drop(server);
        let server = start(&self.scm, dir.path(), settings).await;
        self.members.insert(unit, Member { server, disk, dir });
    }

    pub(crate) fn details(&self, unit: u32) -> DatanodeDetailsProto {
        self.scm.details(self.members[&unit].server.uuid())
    }

    pub(crate) async fn client(&self, unit: u32) -> Client {
        let address = self.members[&unit].server.addresses().client;
        let mut client = Client::connect(address, self.scm.key(), PIPELINE).await;
        client.unit = Some(unit.cast_signed());
        client
    }

    /// Writes and commits the cells of one unit. Returns the first failure.
    pub(crate) async fn write(&self, unit: u32, block: &Block) -> Code {
        let (mut client, id, mut chunks) = (
            self.client(unit).await,
            (CONTAINER, block.local),
            Vec::new(),
        );
        for (stripe, cell) in (0..).zip(block.unit(unit).chunks(CELL as usize)) {
            if let Err((code, _)) = client.write(id, stripe * CELL, cell).await {
                return code;
            }
            chunks.push(chunk_info(stripe * CELL, cell));
        }
        let mut request = client.put_request(id, chunks, false);
        if let Some(Request::PutBlock(put)) = &mut request.body {
            put.stripes = Some(block.stripes.clone());
        }
        client.call(request).await.result()
    }

    /// Reads `range` of a unit, and asserts that any data is right.
    pub(crate) async fn read(&self, unit: u32, block: &Block, range: Range<u64>) -> Code {
        let mut client = self.client(unit).await;
        match client
            .read(
                (CONTAINER, block.local),
                range.start,
                Some(range.end - range.start),
            )
            .await
        {
            Ok(bytes) => assert!(
                bytes == block.unit(unit)[range.start as usize..range.end as usize],
                "wrong bytes"
            ),
            Err((code, _)) => return code,
        }
        Code::Success
    }

    /// Returns the offsets of the cells whose checksums a unit tells.
    pub(crate) async fn listed_cells(&self, unit: u32, block: &Block) -> Vec<u64> {
        let mut client = self.client(unit).await;
        let block_id = DatanodeBlockId {
            container_id: CONTAINER,
            local_id: block.local,
            replica_index: client.unit,
            ..Default::default()
        };
        let body = Request::GetBlock(GetBlockRequestProto { block_id });
        let request = client.request(Type::GetBlock, (CONTAINER, block.local), body);
        match client.call(request).await.body {
            Some(Reply::GetBlock(found)) => {
                found.block_data.chunks.iter().map(|it| it.offset).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    pub(crate) async fn assert_holds(&self, unit: u32, block: &Block) {
        let read = self
            .read(unit, block, 0..block.unit(unit).len() as u64)
            .await;
        assert_eq!(read, Code::Success, "unit {unit}, block {}", block.local);
    }

    /// Inverts a byte on disk.
    pub(crate) fn flip(&self, unit: u32, block: &Block, offset: u64) {
        let path = find(
            self.members[&unit].dir.path(),
            &format!("{}.block", block.local),
        )
        .unwrap();
        let file = std::fs::File::options()
            .read(true)
            .write(true)
            .open(path)
            .unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset).unwrap();
        file.write_all_at(&[!byte[0]], offset).unwrap();
    }

    pub(crate) async fn await_report(
        &self,
        unit: u32,
        check: impl Fn(&ContainerReplica) -> bool,
    ) -> ContainerReplica {
        self.scm
            .replica(self.members[&unit].server.uuid(), CONTAINER, check)
            .await
    }

    async fn execute(&self, unit: u32, command: Body) -> CommandStatus {
        self.scm
            .execute(self.members[&unit].server.uuid(), command)
            .await
    }

    pub(crate) async fn succeed(&self, unit: u32, command: Body) {
        let status = self.execute(unit, command).await;
        assert!(
            status.success && status.deferred_transactions.is_empty(),
            "{status:?}"
        );
    }

    pub(crate) async fn close(&self, unit: u32) {
        let close = CloseContainer {
            container_id: CONTAINER,
            pipeline_id: PIPELINE.to_owned(),
            force: true,
        };
        self.succeed(unit, Body::CloseContainer(close)).await;
    }

    pub(crate) async fn remove(&self, unit: u32) {
        let delete = DeleteContainer {
            container_id: CONTAINER,
            force: true,
        };
        self.succeed(unit, Body::DeleteContainer(delete)).await;
    }

    pub(crate) async fn delete(&self, unit: u32, block: &Block) {
        let transactions = vec![DeletedBlocksTransaction {
            tx_id: 1,
            container_id: CONTAINER,
            local_ids: vec![block.local],
        }];
        self.succeed(unit, Body::DeleteBlocks(DeleteBlocks { transactions }))
            .await;
    }

    pub(crate) async fn trim(&self, unit: u32, block: &Block, range: Range<u64>) {
        let blocks = vec![BlockRanges {
            block: ContainerBlockId {
                container_id: CONTAINER,
                local_id: block.local,
            },
            bounds: vec![range.start, range.end],
        }];
        let transactions = vec![TrimTransaction {
            tx_id: 2,
            container_id: CONTAINER,
            blocks,
            bcsid: 0,
        }];
        self.succeed(unit, Body::TrimBlocks(TrimBlocks { transactions }))
            .await;
    }

    pub(crate) async fn reconstruct(&self, unit: u32, sources: &[u32]) -> Result<(), String> {
        let source = |unit: &u32| UnitSource {
            datanode: Some(self.details(*unit)),
            replica_index: *unit,
            damaged: false,
        };
        let command = ReconstructUnit {
            container_id: CONTAINER,
            pipeline_id: PIPELINE.to_owned(),
            replica_index: unit,
            scheme: Some(scheme().into()),
            sources: sources.iter().map(source).collect(),
        };
        let status = self.execute(unit, Body::ReconstructUnit(command)).await;
        status.success.then_some(()).ok_or(status.message)
    }
}
