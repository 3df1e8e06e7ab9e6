//! ListOwnerUsage: the usage of the users and groups in a bucket.

use ozone_proto::namespace::{ListOwnerUsageRequest, ListOwnerUsageResponse};

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, ReadOperation, RowBound, Visitor};
use crate::state::target::Target;
use crate::state::{limits, namespace};
use crate::store::rows::{Rows, decode};
use crate::tables;

/// Maximum number of rows in a reply.
const PAGE: usize = 1000;

impl Operation for ListOwnerUsageRequest {
    type Reply = ListOwnerUsageResponse;

    fn access(&self) -> Access<'_> {
        Access::BucketOwner {
            volume: &self.volume,
            bucket: &self.bucket,
            action: "see the usage of its users",
        }
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::Bucket(&self.volume, &self.bucket));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl ReadOperation for ListOwnerUsageRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let bucket = namespace::bucket(rows, &self.volume, &self.bucket)?;
        let id = bucket.id();
        limits::check_label(self.user())?;
        let prefix = match &self.user {
            Some(user) => tables::owner_prefix(id, user),
            None => tables::owners_prefix(id),
        };
        let after = self
            .after
            .as_ref()
            .map(|it| tables::owner_key(id, &it.user, it.gid));
        let page = rows.scan(tables::META, &prefix, after.as_deref(), PAGE)?;
        let owners = page.iter().map(|(_, row)| decode(tables::META, row));
        Ok(ListOwnerUsageResponse {
            owners: owners.collect::<Result<_>>()?,
            more: page.len() == PAGE,
            complete: bucket.accounting.is_some_and(|state| state.owners_counted),
        })
    }
}
