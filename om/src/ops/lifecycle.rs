//! ApplyLifecycle: expires and transitions the candidates of a scan. Apply evaluates the rules again, so a key that was
//! replaced, restored, tagged or locked since the scan is safe, and so is one whose rule was removed.

use std::collections::BTreeSet;

use ozone_kv::KeyCodec;
use ozone_om_schema::UploadKey;
use ozone_proto::namespace::{ApplyLifecycleRequest, ApplyLifecycleResponse};
use ozone_proto::om::Status;

use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result, refuse};
use crate::ops::key::delete::{Object, prune};
use crate::ops::multipart;
use crate::ops::operation::{
    ContentAccess, LeaseEffects, Operation, Plan, Prepare, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::lifecycle::{Action, Schedule, scan};
use crate::state::namespace::{self, markers, versions};
use crate::state::target::Target;
use crate::state::{assignment, clock};
use crate::tables;

impl Operation for ApplyLifecycleRequest {
    type Reply = ApplyLifecycleResponse;
    const VERB: Verb = Verb {
        // The rules depend on the size and the time of the last write.
        content: Some(ContentAccess::All),
        effects: LeaseEffects::METADATA,
        // It takes the path of a client's request, which recalls delegations. `prepare` refuses clients.
        ..Verb::write(
            Access::Right(Right::Own),
            RowBound::PerItem(0),
            Space::Frees,
        )
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        for candidate in &self.candidates {
            targets.add(Target::Key(&self.volume, &self.bucket, &candidate.key));
        }
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(self.candidates.len()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for ApplyLifecycleRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        if !ctx.is_internal() {
            return Err(OmError::refused(
                Status::PermissionDenied,
                "only the OM itself carries out lifecycle rules",
            ));
        }
        for candidate in &mut self.candidates {
            candidate.holders = ctx.begin_unlink(Some(candidate.object_id));
        }
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let bucket = namespace::bucket(apply, &self.volume, &self.bucket)?;
        let (root, now) = (namespace::bucket_root(&bucket), apply.command.now());
        if clock::doubt_ms(apply, now)? > 0 {
            return Err(refuse::invalid(
                "the clock of the leading OM has jumped: check it",
            ));
        }
        let mut schedule = Schedule::of(apply, &bucket, self.day_ms)?;
        let is_assigning = assignment::is_running(apply, root.bucket())?;
        if !self.may_transition || is_assigning {
            schedule.drop_transitions(is_assigning);
        }
        apply.usage.is_exempt = true;
        let mut reply = ApplyLifecycleResponse::default();
        let (mut emptied, mut extents) = (BTreeSet::new(), 0);
        for candidate in &self.candidates {
            if extents >= assignment::MAX_EXTENTS {
                break;
            }
            reply.taken += 1;
            let Some((found, rank)) = scan::confirm(apply, &root, candidate, &schedule)? else {
                continue;
            };
            let (key, holders) = (&candidate.key, candidate.holders.as_ref());
            match schedule.action(key, &found.row, rank, now) {
                None => {}
                Some(Action::Transition(to)) => {
                    extents += assignment::assign_one(apply, &root, found, to)?;
                    reply.transitioned += 1;
                }
                Some(Action::Expire)
                    if rank.is_current()
                        && markers::protects_keys(apply, &root, key.as_bytes(), &found.row)? => {}
                Some(Action::Expire) => {
                    if !rank.is_current() {
                        versions::remove(
                            apply,
                            &root,
                            key.as_bytes(),
                            found.row.version_id(),
                            holders,
                        )?;
                    } else if let Some(object) = Object::find(apply, &root, key)? {
                        emptied.insert(object.remove(apply, holders)?);
                    }
                    reply.expired += 1;
                }
            }
        }
        prune(apply, &root, emptied)?;
        if let Ok(key) = UploadKey::decode(&self.upload)
            && tables::MULTIPART_INFO
                .get(apply, &key)?
                .is_some_and(|upload| schedule.aborts(&upload, now))
        {
            multipart::expire(&key, apply)?;
            reply.aborted = 1;
        }
        Ok(reply)
    }
}
