//! InfoBucket and ListBuckets.

use ozone_proto::om::{
    InfoBucketRequest, InfoBucketResponse, ListBucketsRequest, ListBucketsResponse, Standing,
};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::ops::operation::{
    Facts, Operation, Plan, ReadOperation, Rights, RowBound, Targets, Verb,
};
use crate::replica::Replica;
use crate::state::principal::Principal;
use crate::state::reads::listing;
use crate::state::snapshots;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for InfoBucketRequest {
    type Reply = InfoBucketResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        is_cancellable: true,
        checks_unread_path: true,
        ..Verb::read(Access::Right(Right::Read), RowBound::Few)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            facts: if self.key_is_open() {
                Facts::ContinuesUpload
            } else {
                Facts::None
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        let (volume, bucket) = (&self.volume_name, &self.bucket_name);
        match &self.key_to_write {
            Some(key) if snapshots::reads::split(key).is_some() => {
                targets.name(Target::BucketMetadata(volume, bucket));
                targets.need(Right::Put, Target::Key(volume, bucket, key));
            }
            // An upload needs no usage, but its right depends on the directories of its path.
            Some(key) => targets.add_with(Right::Put, Target::Key(volume, bucket, key)),
            None if self.properties_only() => targets.add(Target::BucketMetadata(volume, bucket)),
            None => targets.add(Target::Bucket(volume, bucket)),
        }
    }

    fn plan(&self) -> Plan {
        Plan {
            usage_may_lag: self.usage_may_lag == Some(true),
            ..Self::VERB.plan()
        }
    }
}

impl ReadOperation for InfoBucketRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        listing::info_bucket(self, rows)
    }
}

impl Operation for ListBucketsRequest {
    type Reply = ListBucketsResponse;
    const VERB: Verb = Verb::read(Access::Right(Right::List), RowBound::Limited);

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketList(self));
    }

    fn plan(&self) -> Plan {
        Plan {
            usage_may_lag: self.usage_may_lag == Some(true),
            ..Self::VERB.plan()
        }
    }
}

impl ReadOperation for ListBucketsRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        listing::list_buckets(self, rows)
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        principal: Option<&Principal>,
    ) -> Result<()> {
        let Some(caller) = principal
            .filter(|it| it.standing == Standing::Ordinary)
            .cloned()
        else {
            return Ok(());
        };
        let mut buckets = std::mem::take(&mut reply.bucket_info);
        let marked = replica.read(move |store| {
            let rows = store.view();
            for it in &mut buckets {
                let is_usable = it.owner() == caller.identity.user
                    || caller.is_guest_of(&rows, &it.volume_name, &it.bucket_name)?;
                it.is_foreign = Some(!is_usable);
            }
            Ok(buckets)
        });
        reply.bucket_info = marked.await?;
        Ok(())
    }
}
