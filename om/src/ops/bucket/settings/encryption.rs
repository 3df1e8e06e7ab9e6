//! Changes of the default encryption of a bucket.

use ozone_proto::namespace::Change;
use ozone_proto::settings::Encryption;

use super::Rules;
use crate::error::Result;
use crate::leader::Leader;
use crate::ops::encryption::{check_user, provide};
use crate::ops::operation::Prepare;
use crate::state::namespace;

/// If the bucket has a key, waits until the mounts encrypt the further writes to their open files. A mount without
/// leases learns of the key with the bucket's quota mode.
pub(super) async fn notify_mounts(volume: String, name: String, leader: &Leader) -> Result<()> {
    let bucket = leader
        .read_cached(move |rows| namespace::bucket(rows, &volume, &name))
        .await?;
    if bucket.encryption.is_some() {
        let notice = Change {
            object_id: namespace::bucket_root(&bucket).bucket_id,
            encrypts: true,
            ..Default::default()
        };
        leader.grants.broadcast(notice).await;
    }
    Ok(())
}

impl Rules for Encryption {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        self.key_name = ctx
            .leader
            .keyring
            .name_or_default(&self.key_name)
            .to_owned();
        let principal = ctx.principal();
        Box::pin(check_user(&self.key_name, principal.as_ref(), ctx.leader)).await?;
        Box::pin(provide(&self.key_name, ctx.leader, ctx.proposer))
            .await
            .map(drop)
    }
}
