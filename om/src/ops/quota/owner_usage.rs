//! ListOwnerUsage: the usage of the users and groups in a bucket.

use ozone_om_schema::OwnerKey;
use ozone_proto::namespace::{ListOwnerUsageRequest, ListOwnerUsageResponse};

use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, ReadOperation, Rights, RowBound, Targets, Verb};
use crate::state::target::Target;
use crate::state::{limits, namespace};
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of rows in a reply.
const PAGE: usize = 1000;

impl Operation for ListOwnerUsageRequest {
    type Reply = ListOwnerUsageResponse;
    const VERB: Verb = Verb::read(Access::ByMessage, RowBound::Limited);

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::BucketOwner {
                volume: &self.volume,
                bucket: &self.bucket,
                action: "see the usage of its users",
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Bucket(&self.volume, &self.bucket));
    }
}

impl ReadOperation for ListOwnerUsageRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let bucket = namespace::bucket(rows, &self.volume, &self.bucket)?;
        let id = bucket.id();
        limits::check_label(self.user())?;
        let keys = match &self.user {
            Some(user) => OwnerKey::of_user(id, user),
            None => OwnerKey::in_bucket(id),
        };
        let after = self
            .after
            .as_ref()
            .map(|it| OwnerKey::new(id, &it.user, it.gid));
        let page = tables::OWNER_USAGE.scan(rows, &keys.after(&after), PAGE)?;
        Ok(ListOwnerUsageResponse {
            more: page.len() == PAGE,
            owners: page.into_iter().map(|(_, row)| row).collect(),
            complete: bucket.accounting.is_some_and(|state| state.owners_counted),
        })
    }
}
