//! An OM and a kernel that record their calls.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use ozone_client::wire::om::om_request::Body as Request;
use ozone_client::wire::om::om_response::Body as Response;
use ozone_client::wire::om::ozone_manager_service_server::OzoneManagerService;
use ozone_client::wire::om::{OmRequest, OmResponse, Status};
use parking_lot::Mutex;

use super::file;
use crate::kernel::{KernelCache, Stale};
use crate::wire::batch_part::Change;
use crate::wire::{
    self, BatchOutcome, BatchPart, BatchResponse, CommitResponse, GetAttrResponse,
    OpenSessionResponse,
};

#[derive(Default)]
pub(super) struct FakeOm {
    /// The accepted changes, in order.
    pub(super) changes: Mutex<Vec<Change>>,
    /// The parts of all late batches.
    pub(super) late_parts: Mutex<Vec<BatchPart>>,
    /// Fails the next change.
    pub(super) refusal: Mutex<Option<Status>>,
    /// The ids of the released files.
    pub(super) released: Mutex<Vec<u64>>,
    /// Counts the announcements of open files.
    pub(super) announcements: AtomicU64,
    /// The version of the file in replies to `GetAttr`.
    pub(super) data_version: AtomicU64,
    sessions: AtomicU64,
    /// The file after its last commit.
    content: Mutex<wire::GetExtentsResponse>,
}

impl FakeOm {
    fn answer(&self, request: Request) -> Result<Response, Status> {
        Ok(match request {
            Request::ServiceListRequest(_) => {
                Response::ServiceListResponse(ozone_client::wire::om::ServiceListResponse {
                    layout_version: Some(18),
                    ..Default::default()
                })
            }
            Request::GetUsage(_) => Response::GetUsage(Default::default()),
            Request::OpenSession(_) => Response::OpenSession(OpenSessionResponse {
                authenticates: true,
                session: self.sessions.fetch_add(1, Ordering::Relaxed) + 1,
                lease_ms: 3_600_000,
            }),
            Request::RenewLeases(_) => Response::RenewLeases(wire::RenewLeasesResponse {
                protocol: u32::MAX,
                ..Default::default()
            }),
            Request::KeepAlive(it) => {
                self.announcements
                    .fetch_add(it.announcing.into(), Ordering::Relaxed);
                Response::KeepAlive(Default::default())
            }
            Request::Release(it) => {
                self.released.lock().extend(it.object_ids);
                Response::Release(Default::default())
            }
            Request::GetAttr(_) => {
                let mut found = file();
                found.row.as_mut().unwrap().data_version =
                    self.data_version.load(Ordering::Relaxed);
                Response::GetAttr(GetAttrResponse {
                    inode: Some(found),
                    shows_unsent: false,
                })
            }
            Request::Commit(commit) => Response::Commit(CommitResponse {
                inode: self.apply(Change::Commit(commit))?,
            }),
            Request::GetExtents(it) => {
                // Like an object, the file is found only by its name.
                if it.r#ref.unwrap().name != self.file_name() {
                    return Err(Status::Stale);
                }
                Response::GetExtents(self.content.lock().clone())
            }
            Request::Batch(batch) => {
                if batch.is_late {
                    self.late_parts.lock().extend(batch.parts.clone());
                }
                Response::Batch(self.batch(batch.parts))
            }
            _ => return Err(Status::InvalidRequest),
        })
    }

    fn file_name(&self) -> Bytes {
        let changes = self.changes.lock();
        let renamed = changes.iter().rev().find_map(|change| match change {
            Change::Rename(it) => Some(it.to_name.clone()),
            _ => None,
        });
        renamed.unwrap_or_else(|| "file".into())
    }

    /// Ends a batch after a refused part.
    fn batch(&self, parts: Vec<BatchPart>) -> BatchResponse {
        let mut outcomes = Vec::new();
        for part in parts {
            let applied = self.apply(part.change.unwrap());
            let status = applied.as_ref().err().copied().unwrap_or(Status::Ok);
            outcomes.push(BatchOutcome {
                status: status as u32,
                inode: applied.unwrap_or_default(),
                ..Default::default()
            });
            if status != Status::Ok {
                break;
            }
        }
        BatchResponse {
            outcomes,
            created: None,
        }
    }

    fn apply(&self, change: Change) -> Result<Option<wire::Inode>, Status> {
        self.refusal.lock().take().map_or(Ok(()), Err)?;
        self.changes.lock().push(change.clone());
        let Change::Commit(commit) = change else {
            return Ok(None);
        };
        let (mut found, last) = (file(), commit.extents.last().unwrap());
        let row = found.row.as_mut().unwrap();
        (row.size, row.extents) = (last.file_offset + last.length, commit.extents.clone());
        *self.content.lock() = wire::GetExtentsResponse {
            inode: Some(found.clone()),
            extents: commit.extents,
            ..Default::default()
        };
        Ok(Some(found))
    }
}

#[ozone_macros::boxed_async]
impl OzoneManagerService for FakeOm {
    async fn submit_request(
        &self,
        request: tonic::Request<OmRequest>,
    ) -> Result<tonic::Response<OmResponse>, tonic::Status> {
        let answer = self.answer(request.into_inner().body.unwrap());
        Ok(tonic::Response::new(OmResponse {
            status: answer.as_ref().err().copied().unwrap_or(Status::Ok).into(),
            body: answer.ok(),
            ..Default::default()
        }))
    }
}

#[derive(Default)]
pub(super) struct FakeKernel {
    pub(super) invalidated: Mutex<Vec<Stale>>,
    /// The inodes whose attributes alone were invalidated.
    pub(super) attributes: Mutex<Vec<u64>>,
    /// The sizes to which files were raised.
    pub(super) raised: Mutex<Vec<u64>>,
    pub(super) epochs: AtomicU64,
    /// The lock of all directories, for which invalidations wait.
    pub(super) lock: tokio::sync::Mutex<()>,
    /// The lock for which a raise of the size waits.
    pub(super) last_page: tokio::sync::Mutex<()>,
    /// Makes the kernel lack all inodes.
    pub(super) is_empty: AtomicBool,
    /// Makes invalidations panic.
    pub(super) is_faulty: AtomicBool,
}

impl KernelCache for FakeKernel {
    fn invalidate(&self, stale: Vec<Vec<Stale>>) {
        assert!(!self.is_faulty.load(Ordering::Relaxed), "a fault");
        let _locked = self.lock.blocking_lock();
        self.invalidated.lock().extend(stale.concat());
    }

    fn store_pages(&self, _: u64, _: &[u8]) {}

    fn raise_size(&self, _: u64, size: u64) {
        self.raised.lock().push(size);
        drop(self.last_page.blocking_lock());
    }

    fn invalidate_attributes(&self, ino: u64) -> bool {
        self.attributes.lock().push(ino);
        !self.is_empty.load(Ordering::Relaxed)
    }

    fn invalidate_all_names(&self) -> bool {
        self.epochs.fetch_add(1, Ordering::Relaxed);
        true
    }

    fn prune(&self, _: &[u64]) {}

    fn invalidates_negative_entries(&self) -> bool {
        true
    }
}
