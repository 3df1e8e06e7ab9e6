//! PutObjectTagging and DeleteObjectTagging: replace a key's tags. The content and the modification time do not change.

use ozone_proto::om::{KeyArgs, PutObjectTaggingRequest, PutObjectTaggingResponse};

use crate::access::rights::{Access, Right};
use crate::error::Result;
use crate::ops::operation::{
    Facts, Operation, Plan, Rights, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::limits;
use crate::state::namespace::drafts;
use crate::state::namespace::{self, bucket_layout, key_path, versions};

impl Operation for PutObjectTaggingRequest {
    type Reply = PutObjectTaggingResponse;
    const VERB: Verb = Verb::write(
        Access::Right(Right::Write),
        RowBound::PerItem(0),
        Space::ByMessage,
    );

    fn rights(&self) -> Rights<'_> {
        Rights {
            s3_action: Some(if self.key_args.tags.is_empty() {
                "deleteobjecttagging"
            } else {
                "putobjecttagging"
            }),
            facts: Facts::Key(&self.key_args),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.key(&self.key_args);
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(limits::key_pieces(&self.key_args)),
            space: Space::takes_if(!self.key_args.tags.is_empty()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for PutObjectTaggingRequest {
    fn validate(&self) -> Result<()> {
        limits::check_key(&self.key_args)
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(&self.key_args, ctx)
    }
}

/// Sets the key's tags to those of the request.
pub fn apply(args: &KeyArgs, apply: &mut Apply<'_>) -> Result<PutObjectTaggingResponse> {
    let bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
    let root = namespace::bucket_root(&bucket);
    let found = key_path::resolve(apply, &root, &args.key_name)?;
    let found = found.map(|(_, _, found)| found);
    // In S3, a key denotes a directory if and only if it ends with a slash.
    let directory = bucket_layout::of(&root).is_directory_name(&args.key_name);
    let mut found = found
        .filter(|found| namespace::is_dir(&found.row) == directory)
        .ok_or_else(|| key_path::not_found(&args.key_name))?;
    found.row.tags = args.tags.clone();
    found.row.ctime_ns = apply.time_ns;
    drafts::store_attributes(apply, &found.slot, &found.row)?;
    Ok(PutObjectTaggingResponse {
        version_id: versions::id_in_reply(&found.row),
    })
}
