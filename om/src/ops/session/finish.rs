//! FinishFiles: announces [unfinished] files for which no other command of their mount does so, or locks finished ones.

use ozone_om_schema::UnfinishedKey;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{FinishFilesRequest, FinishFilesResponse, InodeRef};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{OmRequest, Status};

use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::ops::operation::{
    ContentAccess, Operation, Plan, Prepare, Proposer, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::message::internal_request;
use crate::state::target::Target;
use crate::state::unfinished;
use crate::store::layout_version::Feature;
use crate::tables;

/// Most files of one command. Each reads the directories above it.
const PAGE: usize = 128;

impl Operation for FinishFilesRequest {
    type Reply = FinishFilesResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::Journal.layout(),
        // It may take the path of a client's request, which recalls delegations. `prepare` refuses clients.
        ..Verb::write(Access::Right(Right::Write), RowBound::Limited, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        for file in &self.files {
            targets.add(Target::Inode(Some(file)));
        }
    }

    fn plan(&self) -> Plan {
        Plan {
            // A lock would refuse the writes that mounts have buffered.
            content: self.locks.then_some(ContentAccess::All),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for FinishFilesRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let message = "only the OM itself finishes files: report them in a Release";
        match ctx.is_internal() {
            true => Ok(()),
            false => Err(OmError::refused(Status::PermissionDenied, message)),
        }
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        for file in &self.files {
            match self.locks {
                true => unfinished::lock(apply, self.session, file)?,
                false => unfinished::finish(apply, self.session, file)?,
            }
        }
        Ok(FinishFilesResponse {})
    }
}

/// Returns the requests that announce these files of the session, or with `locks` start their retention.
pub(crate) fn requests(session: u64, files: &[InodeRef], locks: bool) -> Vec<OmRequest> {
    let request = |page: &[InodeRef]| {
        let files = page.to_vec();
        internal_request(Body::FinishFiles(FinishFilesRequest {
            session,
            files,
            locks,
        }))
    };
    files.chunks(PAGE).map(request).collect()
}

/// Announces those of the files `ids` that the session has changed. Recalls nothing, because the OM has all their changes.
pub(super) async fn reported(
    leader: &Leader,
    proposer: &dyn Proposer,
    session: u64,
    ids: Vec<u64>,
) -> Result<()> {
    let marked = leader.read(move |rows| {
        let mut files = Vec::new();
        for id in ids {
            let marks = UnfinishedKey::of_object(ObjectId(id));
            let marks = tables::UNFINISHED
                .scan(rows, &marks, usize::MAX)?
                .into_iter();
            let own = marks.filter(|(key, mark)| key.session.0 == session && !mark.awaits_lock);
            files.extend(own.filter_map(|(_, mark)| mark.location));
        }
        Ok(files)
    });
    for request in requests(session, &marked.await?, false) {
        proposer.propose_without_revocation(request).await?;
    }
    Ok(())
}
