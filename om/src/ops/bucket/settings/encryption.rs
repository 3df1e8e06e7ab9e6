//! Changes of the default encryption of a bucket.

use ozone_proto::settings::Encryption;

use super::Rules;
use crate::error::Result;
use crate::ops::encryption::provide;
use crate::ops::operation::Prepare;

impl Rules for Encryption {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        self.key_name = ctx
            .leader
            .keyring
            .name_or_default(&self.key_name)
            .to_owned();
        Box::pin(provide(&self.key_name, ctx.leader, ctx.proposer))
            .await
            .map(drop)
    }
}
