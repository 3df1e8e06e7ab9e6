//! PatchKey: a PutKey whose unwritten ranges come from an earlier object. That object does not change.

use ozone_proto::namespace::RequestFacts;
use ozone_proto::om::{OzoneAclInfo, PatchKeyRequest, PutKeyResponse};
use ozone_tables::FileId;

use super::page;
use crate::access::privileged_attributes::Owner;
use crate::access::rights::{Access, Mounts, NeedVisitor, Right};
use crate::error::{Result, refuse};
use crate::ops::key::commit::with_content;
use crate::ops::key::put;
use crate::ops::operation::{
    Content, LeaseEffects, Operation, Prepare, RowBound, Space, Visitor, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::arrival;
use crate::state::namespace;
use crate::state::redundancy::RequestedRedundancy;
use crate::state::target::Target;

impl Operation for PatchKeyRequest {
    type Reply = PutKeyResponse;

    fn access(&self) -> Access<'_> {
        self.put.access()
    }

    fn needed_by(&self) -> Mounts {
        self.put.needed_by()
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Inode(self.base.as_ref()));
        self.put.targets(visit);
    }

    fn needs(&self, visit: NeedVisitor<'_>) {
        visit(Right::Read, Target::Inode(self.base.as_ref()));
        self.put.needs(visit);
    }

    fn add_facts(&self, facts: &mut RequestFacts) {
        self.put.add_facts(facts);
    }

    fn row_bound(&self) -> RowBound {
        // `apply` also limits the base to `MAX_EXTENTS`.
        self.put.row_bound()
    }
}

impl WriteOperation for PatchKeyRequest {
    fn space(&self) -> Space {
        Space::Takes
    }

    fn requested_redundancy(&self) -> Option<RequestedRedundancy<'_>> {
        self.put.requested_redundancy()
    }

    fn acls_mut(&mut self) -> &mut [OzoneAclInfo] {
        self.put.acls_mut()
    }

    fn restrict(&mut self, owner: &Owner<'_>) -> Result<()> {
        self.put.restrict(owner)
    }

    fn validate(&self) -> Result<()> {
        self.put.validate()
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        ctx.refresh_location(self.base.as_mut());
        self.put.prepare(ctx).await
    }

    fn content(&mut self) -> Vec<Content<'_>> {
        self.put.content()
    }

    fn lease_effects(&self) -> LeaseEffects {
        self.put.lease_effects()
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        let args = &self.put.key_args;
        let (location, dir) = namespace::ref_of(self.base.as_ref())?;
        put::apply_over(&self.put, ctx, |mut new, root, apply| {
            if !root.is_object_store() || dir != root {
                return Err(refuse::invalid(
                    "the base of a key must be in the same object-store bucket",
                ));
            }
            page::check_shareable(root.bucket())?;
            let base = namespace::find(apply, location)?.row;
            page::check_file(&base)?;
            let kept = self.kept().min(base.size).min(args.data_size());
            let (from, to) = (FileId::of(root, &base), FileId::of(root, &new));
            let shared = page::share_all(apply, (from, &base), (0, kept), (to, 0))?;
            page::check_same_storage(&base, &new, &shared)?;
            arrival::record_edit(apply, &mut new, args.data_size() == 0);
            with_content(args, new, (kept, shared), root, apply)
        })
    }
}
