//! Copies that share the extents of their source, with one request for each page of its map.

use std::sync::Arc;

use ozone_model::Redundancy;
use ozone_proto::namespace::ReleaseRequest;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{CopyKeyPageRequest, CopyKeyRequest, CopyKeyResponse, KeyArgs, Status};
use ozone_telemetry::request::carry;

use super::s3::GENERATION_ABSENT;
use super::{KeyName, Objects, call_until_resolved};
use crate::{ClientError, Result, Session, own_session};

/// Attempts of one copy. The first has no session, which only a copy of several pages needs.
const MAX_ATTEMPTS: u32 = 4;

/// Options for [`Objects::share_key`].
#[derive(Debug, Clone, Copy, Default)]
pub struct NewCopy {
    /// Defaults to the bucket's replication.
    pub replication: Option<Redundancy>,
    /// Whether the OM refuses the copy with `KeyAlreadyExists` if the name is taken.
    pub if_absent: bool,
    /// Whether the copy gets the metadata and tags of the source. It always gets the digest.
    pub with_metadata: bool,
}

impl Objects {
    /// Creates `to` atomically from the extents of `from`, which may be in a snapshot. Returns false, and changes nothing,
    /// if the caller has to read and write the data instead.
    pub async fn share_key(
        &self,
        from: KeyName<'_>,
        to: KeyName<'_>,
        new: NewCopy,
    ) -> Result<bool> {
        let request = CopyKeyRequest {
            source: from.args(),
            key_args: KeyArgs {
                expected_data_generation: new.if_absent.then_some(GENERATION_ABSENT),
                ..to.args_with(new.replication)
            },
            replace_metadata: Some(!new.with_metadata),
            replace_tags: Some(!new.with_metadata),
            ..Default::default()
        };
        match self.copy_by_pages(request).await {
            Ok(_) => Ok(true),
            // A policy may deny only the tags, which a read omits.
            Err(error) if error.cannot_share() || error.is_missing_right() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Runs the copy in its own task, so that a cancelled caller leaves no incomplete copy behind.
    pub(super) async fn copy_by_pages(&self, copy: CopyKeyRequest) -> Result<CopyKeyResponse> {
        let (this, copy) = (self.clone(), Box::new(copy));
        let work = Box::pin(async move { this.copy_with_restarts(&copy).await });
        let copied = tokio::spawn(carry(work)).await;
        copied.map_err(|_| ClientError::unavailable("OM", "the copy was interrupted"))?
    }

    async fn copy_with_restarts(&self, copy: &CopyKeyRequest) -> Result<CopyKeyResponse> {
        let mut session: Option<Arc<Session>> = None;
        for _ in 1..MAX_ATTEMPTS {
            match self.copy_once(copy, session.as_deref()).await {
                Err(ClientError::SessionExpired) => {
                    if let Some(expired) = &session {
                        expired.probe().await;
                    }
                    session = Some(own_session(&self.session, &self.namespace).await?);
                }
                Err(error) if error.om_status() == Some(Status::AtomicWriteConflict) => {}
                outcome => return outcome,
            }
        }
        self.copy_once(copy, session.as_deref()).await
    }

    async fn copy_once(
        &self,
        copy: &CopyKeyRequest,
        session: Option<&Session>,
    ) -> Result<CopyKeyResponse> {
        let mut request = CopyKeyPageRequest {
            copy: copy.clone(),
            ..Default::default()
        };
        request.copy.key_args.session = session.map(Session::id);
        let outcome = self.send_pages(&mut request, session).await;
        if let (Some(session), Some(staged)) = (session, request.staged) {
            session.track_close(staged);
            let release = Request::Release(ReleaseRequest {
                session: session.id(),
                object_ids: vec![staged],
                ..Default::default()
            });
            if let Err(error) = self.as_process().call_until_resolved(release).await {
                tracing::warn!(%error, "cannot release a copy: it keeps its space until the session ends");
            }
        }
        outcome
    }

    async fn send_pages(
        &self,
        request: &mut CopyKeyPageRequest,
        session: Option<&Session>,
    ) -> Result<CopyKeyResponse> {
        loop {
            let _staging = session.map(Session::begin_create);
            let page = call_until_resolved!(self, CopyKeyPage, CopyKeyPage, request.clone())?;
            if let Some(done) = page.done {
                return Ok(done);
            }
            if let Some(session) = session {
                session.track_open(page.staged());
            }
            (request.staged, request.copy.offset) = (page.staged, page.offset);
        }
    }
}
