//! A client overwrites parts of one file. That leaves fragments and sparse blocks for the background jobs, which then race
//! with its writes, reads and snapshots.

use std::time::Duration;

use bytes::Bytes;
use ozone_client::namespace::location_of;
use ozone_client::objects::{KeyName, NewKey};
use ozone_client::proto::{CommitRequest, InodeRef};
use ozone_client::wire::om::BucketLayoutProto;
use ozone_client::{Client, Result};
use ozone_config::Config;
use tokio::time::sleep;

use super::register::{Register, unique_bytes};
use super::snapshots::{self, Snapshot};
use super::{excuse, until_done};
use crate::admin::{Admin, VOLUME};
use crate::hosts::WRITER;
use crate::kernel::{self, below, pick, up_to_ms};
use crate::plan::{Feature, Plan};
use crate::{network, trace};

const FILE: KeyName<'_> = KeyName {
    volume: VOLUME,
    bucket: "overwrites",
    key: "file",
};
const RECORDS: usize = 160;

pub(super) struct Overwriter<'a> {
    plan: &'a Plan,
    client: Client,
    file: InodeRef,
    /// Never a multiple of the window of a checksum.
    record_bytes: usize,
    records: Vec<Register>,
    snapshots: Vec<Snapshot>,
}

impl<'a> Overwriter<'a> {
    pub(super) async fn start(plan: &'a Plan, site: &Config, admin: &Admin) -> Result<Self> {
        admin
            .create_bucket(FILE.bucket, BucketLayoutProto::FileSystemOptimized)
            .await;
        let client = Client::connect(network::client_config(WRITER, site)).await?;
        // The smallest records are inline data, and the largest fill more than one cell of a stripe.
        let record_bytes = pick(&[300, 1500, 4000]);
        let content = unique_bytes(RECORDS * record_bytes);
        client
            .objects()
            .put_key(FILE, &content[..], NewKey::default())
            .await?;
        let inode = client.objects().key_info(FILE).await?.inode;
        let records = content.chunks(record_bytes);
        Ok(Self {
            plan,
            client,
            file: location_of(&inode.expect("an inode"))?.clone(),
            record_bytes,
            records: records
                .map(|it| Register::of(Some(content.slice_ref(it))))
                .collect(),
            snapshots: Vec::new(),
        })
    }

    pub(super) async fn run(&mut self, end: Duration) {
        while kernel::now() < end {
            sleep(up_to_ms(pick(&[20, 200, 1000]))).await;
            match below(10) {
                0 if self.plan.has(Feature::Snapshots) => {
                    let (live, kept) = (&self.records, &mut self.snapshots);
                    snapshots::rotate(self.plan, &self.client, FILE.bucket, live, kept).await;
                }
                1..=3 => {
                    _ = self
                        .check(below(self.snapshots.len() as u64 + 1) as usize)
                        .await
                }
                _ => self.overwrite().await,
            }
        }
    }

    pub(super) async fn verify(&mut self) {
        for view in 0..=self.snapshots.len() {
            until_done(async || self.check(view).await).await;
        }
    }

    async fn overwrite(&mut self) {
        let (first, step) = (below(RECORDS as u64) as usize, pick(&[1, 2, 3]));
        let numbers = (first..RECORDS).step_by(step).take(pick(&[1, 20, 50]));
        let new: Vec<_> = numbers
            .map(|it| (it, unique_bytes(self.record_bytes)))
            .collect();
        let is_done = excuse(self.plan, self.commit(&new).await).is_some();
        let count = new.len();
        trace::event(
            "overwrite",
            format_args!("{count} records from {first} by {step}: {is_done}"),
        );
        for (number, bytes) in new {
            self.records[number].record_write(Some(bytes), is_done);
        }
    }

    async fn commit(&self, records: &[(usize, Bytes)]) -> Result<()> {
        let (session, dir) = (
            self.client.session().await?,
            self.file.dir.expect("a parent"),
        );
        let encrypts = self.plan.has(Feature::Encryption);
        let mut writer = self
            .client
            .data()
            .waiting_writer(dir, &session, None, encrypts);
        for (number, bytes) in records {
            writer
                .write((number * self.record_bytes) as u64, bytes.clone())
                .await?;
        }
        let request = CommitRequest {
            r#ref: Some(self.file.clone()),
            extents: writer.flush().await?,
            session: session.id(),
            ..Default::default()
        };
        let committed = self.client.namespace().commit(request).await;
        writer.close().await;
        committed.map(drop)
    }

    /// Reads the file in the snapshot with the index `view`, or else the live one. Returns `None` if the read fails.
    async fn check(&mut self, view: usize) -> Option<()> {
        let (key, records) = match self.snapshots.get_mut(view) {
            Some(snapshot) => (snapshot.key(FILE.key), &mut snapshot.registers),
            None => (FILE.key.to_owned(), &mut self.records),
        };
        let opened = self
            .client
            .objects()
            .get_key(KeyName { key: &key, ..FILE })
            .await;
        let (info, reader) = excuse(self.plan, opened)?;
        let content = excuse(self.plan, reader.read(0, info.data_size as usize).await)?;
        assert_eq!(
            content.len(),
            RECORDS * self.record_bytes,
            "the size of {key}"
        );
        for (number, found) in content.chunks(self.record_bytes).enumerate() {
            let found = Some(content.slice_ref(found));
            records[number].check_read(format_args!("record {number} of {key}"), &found);
        }
        trace::event("verified file", key);
        Some(())
    }
}
