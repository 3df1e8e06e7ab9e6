//! ReserveUpload: sets quota aside for a key that a mount is still writing, so that its PutKey cannot exceed the quota
//! (docs/guide/quotas.md).

use ozone_model::Redundancy;
use ozone_model::{BucketQuota, ContentUsage};
use ozone_proto::namespace::{Amount, BucketRow, QuotaMode, Reservation, Usage};
use ozone_proto::om::{KeyArgs, ReserveUploadRequest, ReserveUploadResponse};

use crate::access::rights::{Access, Right};
use crate::error::{Result, refuse};
use crate::ops::inode;
use crate::ops::key::create::replication_of;
use crate::ops::operation::{
    LeaseEffects, Operation, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::limits;
use crate::state::namespace::{self, key_path, versions};
use crate::state::target::Target;
use crate::state::usage::limits as quotas;

/// An upload gets as many bytes in advance as it has, within these bounds. Few of its writes then need a command.
const MIN_ADVANCE: u64 = 64 << 10;
const MAX_ADVANCE: u64 = 8 << 20;
/// Maximum number of uploads with a reservation in a bucket. Every change of its usage rewrites them.
const MAX_UPLOADS: usize = 256;

impl Operation for ReserveUploadRequest {
    type Reply = ReserveUploadResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::METADATA,
        unblocks_others: true,
        ..Verb::write(Access::Right(Right::Put), RowBound::Limited, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.name(Target::Session(self.key_args.session()));
        targets.name(Target::key(&self.key_args));
        // A user that has lost the right must still be able to return the quota.
        if self.key_args.data_size.is_some() {
            targets.need(Right::Put, Target::key(&self.key_args));
        } else {
            let args = &self.key_args;
            targets.need(
                Right::Name,
                Target::BucketMetadata(&args.volume_name, &args.bucket_name),
            );
        }
    }
}

impl WriteOperation for ReserveUploadRequest {
    fn validate(&self) -> Result<()> {
        let args = &self.key_args;
        if args.session() == 0 || args.upload() == 0 {
            return Err(refuse::invalid(
                "a reservation requires a session and an upload number",
            ));
        }
        limits::check_key(args)
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let args = &self.key_args;
        let mut bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
        if !namespace::bucket_root(&bucket).is_object_store() {
            return Err(refuse::invalid(
                "only an object store reserves quota for uploads",
            ));
        }
        redeem(args, &mut bucket, apply);
        let size = args
            .data_size
            .filter(|_| bucket.quota_mode() != QuotaMode::Unlimited);
        let room = size.map(|size| reserve(args, limits::file_size(size)?, &mut bucket, apply));
        Ok(ReserveUploadResponse {
            room: room.transpose()?,
        })
    }
}

/// Ends the reservation of the upload in `args`, if it has one. It pays for the growth of this command.
pub(crate) fn redeem(args: &KeyArgs, bucket: &mut BucketRow, apply: &mut Apply<'_>) {
    let Some(state) = bucket.accounting.as_mut().filter(|_| args.upload() != 0) else {
        return;
    };
    let is_own = |it: &mut Reservation| (it.session, it.upload) == (args.session(), args.upload());
    if let Some(own) = state.reservations.extract_if(.., is_own).last() {
        apply.usage.prepaid = own.amount.unwrap_or_default();
        apply.put_bucket(bucket);
    }
}

/// Reserves the growth from a key of `size` bytes, and an advance. Returns the size that is covered.
fn reserve(
    args: &KeyArgs,
    size: u64,
    bucket: &mut BucketRow,
    apply: &mut Apply<'_>,
) -> Result<u64> {
    inode::commit::check_session(apply, args.session())?;
    let redundancy = Redundancy::of_row(replication_of(args, bucket, apply)?);
    let replaced = key_path::resolve(apply, &namespace::bucket_root(bucket), &args.key_name)?;
    let replaced = replaced.filter(|(.., old)| !versions::keeps(bucket.versioning, &old.row));
    let freed = replaced.map_or_else(Amount::default, |(_, _, old)| Amount {
        space: old.row.content_usage().amount().space,
        names: 1,
    });
    let growth = |size: u64| {
        let space = redundancy.stored_bytes(size);
        Amount { space, names: 1 } - freed
    };
    quotas::check_bucket(apply, bucket, Usage::from(growth(size)))?;
    if bucket.uploads().count() >= MAX_UPLOADS {
        quotas::drop_ended_reservations(apply, bucket)?;
    }
    if bucket.uploads().count() >= MAX_UPLOADS {
        return Ok(size);
    }
    let spare = redundancy.usable_bytes(super::reserve::share(apply, bucket, growth(size))?.space);
    let room = size + size.clamp(MIN_ADVANCE, MAX_ADVANCE).min(spare);
    let amount = growth(room);
    if amount != Amount::default() {
        let state = bucket.accounting.get_or_insert_default();
        state.reservations.push(Reservation {
            session: args.session(),
            amount: Some(amount),
            upload: args.upload(),
            directories: Vec::new(),
        });
        apply.put_bucket(bucket);
    }
    Ok(room)
}
