//! PatchKey: a PutKey whose unwritten ranges come from an earlier object. That object does not change.

use ozone_om_schema::FileId;
use ozone_proto::om::{PatchKeyRequest, PutKeyResponse};

use super::page;
use crate::access::rights::{Access, Right};
use crate::error::{Result, refuse};
use crate::ops::key::commit::with_content;
use crate::ops::key::put;
use crate::ops::operation::{
    Inputs, LeaseEffects, Operation, Plan, Prepare, Rights, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::arrival;
use crate::state::namespace;
use crate::state::target::Target;

impl Operation for PatchKeyRequest {
    type Reply = PutKeyResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::METADATA,
        ..Verb::write(
            Access::Right(Right::Put),
            RowBound::PerItem(0),
            Space::Takes,
        )
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            facts: self.put.rights().facts,
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add_with(Right::Read, Target::Inode(self.base.as_ref()));
        self.put.targets(targets);
    }

    fn plan(&self) -> Plan {
        let put = self.put.plan();
        Plan {
            // `apply` also limits the base to `MAX_EXTENTS`.
            rows: put.rows,
            content: put.content,
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        self.put.inputs()
    }
}

impl WriteOperation for PatchKeyRequest {
    fn validate(&self) -> Result<()> {
        self.put.validate()
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        ctx.refresh_location(self.base.as_mut());
        self.put.prepare(ctx).await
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
