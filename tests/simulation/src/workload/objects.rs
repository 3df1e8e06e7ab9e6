//! S3 clients put, copy, delete and read objects of their own in one bucket, and read their versions and snapshots.

use std::time::Duration;

use bytes::Bytes;
use hyper::Response;
use ozone_client::wire::om::BucketLayoutProto::{FileSystemOptimized, ObjectStore};
use ozone_client::wire::settings::Versioning;
use ozone_client::{Client, Result};
use ozone_tests::s3::{Request, S3};
use tokio::time::sleep;

use super::register::{Content, Register, describe, unique_bytes};
use super::snapshots::{self, Snapshot};
use super::{s3, until_done};
use crate::admin::{Admin, VOLUME};
use crate::hosts::{S3_CLIENT, gateway_address};
use crate::kernel::{self, below, one_in, pick, up_to_ms};
use crate::plan::{Feature, Plan};
use crate::{network, trace};

const BUCKET: &str = "objects";
const CLIENTS: usize = 2;
const OBJECTS: usize = 3;
/// A client deletes further versions for good.
const MAX_VERSIONS: usize = 4;
/// More than one stripe, so the gateway encodes it.
const LARGE_BYTES: usize = 1_700_000;

struct Version {
    object: usize,
    id: String,
    content: Register,
}

pub(super) struct ObjectClient<'a> {
    plan: &'a Plan,
    number: usize,
    user: S3,
    /// Takes the snapshots, for which S3 has no call.
    admin: Client,
    objects: Vec<Register>,
    /// The oldest comes first.
    versions: Vec<Version>,
    snapshots: Vec<Snapshot>,
}

fn request(method: &'static str, key: &str, query: &[(&str, &str)], body: &[u8]) -> Request {
    Request {
        method,
        path: format!("/{BUCKET}/{key}"),
        query: query
            .iter()
            .map(|&(name, value)| (name.into(), value.into()))
            .collect(),
        headers: Vec::new(),
        body: body.to_vec(),
    }
}

fn index_below(count: usize) -> usize {
    below(count as u64) as usize
}

impl<'a> ObjectClient<'a> {
    pub(super) async fn start_all(plan: &'a Plan, admin: &Admin) -> Result<Vec<Self>> {
        let objects = admin.client().objects();
        if plan.has(Feature::Versions) {
            admin.create_bucket(BUCKET, ObjectStore).await;
            objects
                .set_bucket_setting(VOLUME, BUCKET, Versioning { enabled: true })
                .await?;
        } else {
            admin
                .create_bucket(BUCKET, pick(&[FileSystemOptimized, ObjectStore]))
                .await;
        }
        let id = admin.client().caller().user.clone();
        let user = S3 {
            endpoint: gateway_address(),
            secret: objects.accounts().get_s3_secret(&id).await?,
            id,
        };
        let net = network::interface(S3_CLIENT);
        until_done(async || net.connect(&user.endpoint).await.ok().map(drop)).await;
        let client = |number| Self {
            plan,
            number,
            user: user.clone(),
            admin: admin.client().clone(),
            objects: vec![Register::default(); OBJECTS],
            versions: Vec::new(),
            snapshots: Vec::new(),
        };
        Ok((0..CLIENTS).map(client).collect())
    }

    pub(super) async fn run(&mut self, end: Duration) {
        while kernel::now() < end {
            sleep(up_to_ms(pick(&[20, 200, 800]))).await;
            let object = index_below(OBJECTS);
            match below(20) {
                0..=7 => self.put(object).await,
                8..=10 => self.copy((object + 1) % OBJECTS, object).await,
                11 => {
                    let response = self
                        .send(request("DELETE", &self.key(object), &[], &[]))
                        .await;
                    self.record_write("s3 delete", object, None, response);
                }
                12 if self.plan.has(Feature::Snapshots) => {
                    let (live, kept) = (&self.objects, &mut self.snapshots);
                    snapshots::rotate(self.plan, &self.admin, BUCKET, live, kept).await;
                }
                13 | 14 if !self.versions.is_empty() => {
                    self.check_version(index_below(self.versions.len())).await;
                }
                _ => {
                    _ = self
                        .check(index_below(self.snapshots.len() + 1), object)
                        .await
                }
            }
            if self.versions.len() > MAX_VERSIONS {
                self.delete_old_version().await;
            }
        }
    }

    pub(super) async fn verify(&mut self) {
        for view in 0..=self.snapshots.len() {
            for object in 0..OBJECTS {
                until_done(async || self.check(view, object).await).await;
            }
        }
        for index in 0..self.versions.len() {
            until_done(async || self.check_version(index).await).await;
        }
    }

    fn key(&self, object: usize) -> String {
        format!("client{}/object{object}", self.number)
    }

    async fn send(&self, request: Request) -> Option<Response<Bytes>> {
        s3::send(self.plan, &self.user, request).await
    }

    async fn put(&mut self, object: usize) {
        let length = match one_in(15) {
            true => LARGE_BYTES,
            false => pick(&[100, 9000, 20_000, 70_000, 150_000]),
        };
        let (key, bytes) = (self.key(object), unique_bytes(length));
        let (kind, response) = match one_in(4) {
            true => ("s3 multipart upload", self.upload(&key, &bytes).await),
            false => ("s3 put", self.send(request("PUT", &key, &[], &bytes)).await),
        };
        self.record_write(kind, object, Some(bytes), response);
    }

    /// Uploads one part, because all parts but the last need 5 MiB.
    async fn upload(&self, key: &str, bytes: &[u8]) -> Option<Response<Bytes>> {
        let created = self
            .send(request("POST", key, &[("uploads", "")], &[]))
            .await?;
        let id = (
            "uploadId",
            s3::element(&created, "UploadId").expect("an upload id"),
        );
        let part = self
            .send(request("PUT", key, &[("partNumber", "1"), id], bytes))
            .await?;
        let etag = s3::header(&part, "etag").expect("an ETag");
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
        let parts = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
        self.send(request("POST", key, &[id], parts.as_bytes()))
            .await
    }

    async fn copy(&mut self, from: usize, to: usize) {
        let Some(bytes) = self.objects[from].certain_bytes() else {
            return;
        };
        let source = request("HEAD", &self.key(from), &[], &[]);
        let Some(head) = self.send(source.clone()).await else {
            return;
        };
        // Without the condition, an abandoned copy could take a later content of its source.
        let etag = s3::header(&head, "etag").expect("an ETag");
        let mut copy = request("PUT", &self.key(to), &[], &[]);
        copy.headers = vec![
            ("x-amz-copy-source".into(), source.path),
            ("x-amz-copy-source-if-match".into(), etag.into()),
        ];
        let response = self.send(copy).await;
        self.record_write("s3 copy", to, Some(bytes), response);
    }

    fn record_write(
        &mut self,
        kind: &'static str,
        object: usize,
        content: Content,
        response: Option<Response<Bytes>>,
    ) {
        self.objects[object].record_write(content.clone(), response.is_some());
        let Some(response) = response else {
            return;
        };
        assert!(response.status().is_success(), "{kind}: {response:?}");
        trace::event(
            kind,
            format_args!("{}: {}", self.key(object), describe(&content)),
        );
        if self.plan.has(Feature::Versions) && content.is_some() {
            let id = s3::header(&response, "x-amz-version-id")
                .expect("a version id")
                .to_owned();
            self.versions.push(Version {
                object,
                id,
                content: Register::of(content),
            });
        }
    }

    /// Deletes a version that has a successor, so the object keeps its content.
    async fn delete_old_version(&mut self) {
        let versions = &self.versions;
        let is_old = |&at: &usize| {
            versions[at + 1..]
                .iter()
                .any(|it| it.object == versions[at].object)
        };
        let old = (0..versions.len())
            .find(is_old)
            .expect("more versions than objects");
        let Version { object, id, .. } = self.versions.remove(old);
        self.send(request(
            "DELETE",
            &self.key(object),
            &[("versionId", &id)],
            &[],
        ))
        .await;
    }

    async fn get(&self, key: &str, query: &[(&str, &str)]) -> Option<Content> {
        let response = self.send(request("GET", key, query, &[])).await?;
        Some(response.status().is_success().then(|| response.into_body()))
    }

    /// Reads an object in the snapshot with the index `view`, or else the live one. Returns `None` if the read fails.
    async fn check(&mut self, view: usize, object: usize) -> Option<()> {
        let key = self.key(object);
        let key = self
            .snapshots
            .get(view)
            .map(|it| it.key(&key))
            .unwrap_or(key);
        let found = self.get(&key, &[]).await?;
        let (kind, objects) = match self.snapshots.get_mut(view) {
            Some(snapshot) => ("verified snapshot", &mut snapshot.registers),
            None => ("verified object", &mut self.objects),
        };
        objects[object].check_read(&key, &found);
        trace::event(kind, key);
        Some(())
    }

    async fn check_version(&mut self, index: usize) -> Option<()> {
        let Version { object, id, .. } = &self.versions[index];
        let key = self.key(*object);
        let found = self.get(&key, &[("versionId", id)]).await?;
        let name = format!("version {id} of {key}");
        self.versions[index].content.check_read(&name, &found);
        trace::event("verified version", name);
        Some(())
    }
}
