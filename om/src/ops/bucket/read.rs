//! InfoBucket and ListBuckets.

use ozone_proto::namespace::RequestFacts;
use ozone_proto::om::{
    InfoBucketRequest, InfoBucketResponse, ListBucketsRequest, ListBucketsResponse, Standing,
};

use crate::access::rights::{Access, Mounts, NeedVisitor, Right};
use crate::error::Result;
use crate::ops::operation::{Operation, ReadOperation, RowBound, Visitor};
use crate::replica::Replica;
use crate::state::principal::Principal;
use crate::state::reads::listing;
use crate::state::snapshots;
use crate::state::target::Target;
use crate::store::rows::Rows;

impl Operation for InfoBucketRequest {
    type Reply = InfoBucketResponse;

    fn usage_may_lag(&self) -> bool {
        self.usage_may_lag == Some(true)
    }

    fn checks_unread_path(&self) -> bool {
        true
    }

    fn access(&self) -> Access<'_> {
        Access::Right(Right::Read)
    }

    fn needed_by(&self) -> Mounts {
        Mounts::All
    }

    fn targets(&self, visit: Visitor<'_>) {
        let (volume, bucket) = (&self.volume_name, &self.bucket_name);
        visit(match &self.key_to_write {
            Some(key) if snapshots::reads::split(key).is_some() => {
                Target::BucketMetadata(volume, bucket)
            }
            // An upload needs no usage, but its right depends on the directories of its path.
            Some(key) => Target::Key(volume, bucket, key),
            None if self.properties_only() => Target::BucketMetadata(volume, bucket),
            None => Target::Bucket(volume, bucket),
        });
    }

    fn needs(&self, visit: NeedVisitor<'_>) {
        match &self.key_to_write {
            Some(key) => visit(
                Right::Put,
                Target::Key(&self.volume_name, &self.bucket_name, key),
            ),
            None => self.targets(&mut |bucket| visit(Right::Read, bucket)),
        }
    }

    fn add_facts(&self, facts: &mut RequestFacts) {
        facts.continues_upload |= self.key_is_open();
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

impl ReadOperation for InfoBucketRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        listing::info_bucket(self, rows)
    }
}

impl Operation for ListBucketsRequest {
    type Reply = ListBucketsResponse;

    fn usage_may_lag(&self) -> bool {
        self.usage_may_lag == Some(true)
    }

    fn access(&self) -> Access<'_> {
        Access::Right(Right::List)
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::BucketList(self));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl ReadOperation for ListBucketsRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        listing::list_buckets(self, rows)
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        _: &Replica,
        principal: Option<&Principal>,
    ) -> Result<()> {
        if let Some(caller) = principal.filter(|it| it.standing == Standing::Ordinary) {
            for bucket in &mut reply.bucket_info {
                bucket.is_foreign = Some(bucket.owner() != caller.identity.user);
            }
        }
        Ok(())
    }
}
