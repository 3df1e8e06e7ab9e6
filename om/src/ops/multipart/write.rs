//! Initiate, commit part, complete and abort: the writes of a multipart upload. [`multipart`] has their shared logic.

use ozone_proto::namespace::RequestFacts;
use ozone_proto::om::{
    MultipartCommitUploadPartRequest, MultipartCommitUploadPartResponse,
    MultipartInfoInitiateRequest, MultipartInfoInitiateResponse, MultipartUploadAbortRequest,
    MultipartUploadAbortResponse, MultipartUploadCompleteRequest, MultipartUploadCompleteResponse,
    OzoneAclInfo,
};

use crate::access::new_objects;
use crate::access::policy::BEGINS_UPLOAD;
use crate::access::privileged_attributes::Owner;
use crate::access::rights::{Access, NeedVisitor, Right};
use crate::error::Result;
use crate::ops::key::{unmarked_copies, writers};
use crate::ops::multipart;
use crate::ops::operation::{
    Content, ContentAccess, Operation, Prepare, RowBound, Space, Visitor, WriteOperation, visit_key,
};
use crate::state::apply::Apply;
use crate::state::limits;
use crate::state::redundancy::RequestedRedundancy;
use crate::state::target::Target;

impl Operation for MultipartInfoInitiateRequest {
    type Reply = MultipartInfoInitiateResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Put)
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit_key(&self.key_args, visit);
    }

    fn needs(&self, visit: NeedVisitor<'_>) {
        new_objects::key_needs(&self.key_args, visit);
    }

    fn add_facts(&self, facts: &mut RequestFacts) {
        new_objects::add_facts(&self.key_args, facts);
        facts.add(BEGINS_UPLOAD, "true");
    }

    fn row_bound(&self) -> RowBound {
        RowBound::PerItem(limits::key_pieces(&self.key_args))
    }
}

impl WriteOperation for MultipartInfoInitiateRequest {
    fn space(&self) -> Space {
        Space::Takes
    }

    fn requested_redundancy(&self) -> Option<RequestedRedundancy<'_>> {
        Some(RequestedRedundancy::of_key(&self.key_args))
    }

    fn acls_mut(&mut self) -> &mut [OzoneAclInfo] {
        &mut self.key_args.acls
    }

    fn restrict(&mut self, owner: &Owner<'_>) -> Result<()> {
        owner.restrict_key(&mut self.key_args);
        Ok(())
    }

    fn validate(&self) -> Result<()> {
        limits::check_key(&self.key_args)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        self.key_args.multipart_upload_id = Some(ctx.leader.rng.uuid().to_string());
        Ok(())
    }

    fn content(&mut self) -> Vec<Content<'_>> {
        vec![Content::NewKey(&mut self.key_args)]
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        multipart::initiate(self, ctx)
    }
}

impl Operation for MultipartCommitUploadPartRequest {
    type Reply = MultipartCommitUploadPartResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Put)
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Session(self.key_args.session()));
        visit(Target::upload(&self.key_args));
    }

    fn add_facts(&self, facts: &mut RequestFacts) {
        facts.continues_upload = true;
    }

    fn row_bound(&self) -> RowBound {
        RowBound::PerItem(limits::key_pieces(&self.key_args))
    }
}

impl WriteOperation for MultipartCommitUploadPartRequest {
    fn space(&self) -> Space {
        Space::Takes
    }

    fn restrict(&mut self, owner: &Owner<'_>) -> Result<()> {
        owner.restrict_key(&mut self.key_args);
        Ok(())
    }

    fn validate(&self) -> Result<()> {
        limits::check_key(&self.key_args)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        unmarked_copies::mark(&mut self.key_args, ctx).await
    }

    fn content(&mut self) -> Vec<Content<'_>> {
        vec![Content::Part(&mut self.key_args)]
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        multipart::commit_part(self, ctx)
    }
}

impl Operation for MultipartUploadCompleteRequest {
    type Reply = MultipartUploadCompleteResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Put)
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit_key(&self.key_args, visit);
    }

    fn add_facts(&self, facts: &mut RequestFacts) {
        facts.continues_upload = true;
    }

    fn row_bound(&self) -> RowBound {
        RowBound::PerItem(limits::key_pieces(&self.key_args) + self.parts_list.len())
    }

    fn content_access(&self) -> Option<ContentAccess> {
        ContentAccess::of_condition(&self.key_args)
    }
}

impl WriteOperation for MultipartUploadCompleteRequest {
    fn space(&self) -> Space {
        Space::Takes
    }

    fn restrict(&mut self, owner: &Owner<'_>) -> Result<()> {
        owner.restrict_key(&mut self.key_args);
        Ok(())
    }

    fn validate(&self) -> Result<()> {
        limits::check_key(&self.key_args)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        writers::prepare(&mut self.key_args, ctx).await
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        multipart::complete(self, ctx)
    }
}

impl Operation for MultipartUploadAbortRequest {
    type Reply = MultipartUploadAbortResponse;

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Put)
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::upload(&self.key_args));
    }

    fn s3_action(&self) -> Option<&'static str> {
        Some("abortmultipartupload")
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl WriteOperation for MultipartUploadAbortRequest {
    fn space(&self) -> Space {
        Space::Frees
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        multipart::abort(self, ctx)
    }
}
