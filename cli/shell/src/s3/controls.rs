//! Shows and changes the public access block and the object ownership of a bucket.

use ozone_client::Objects;
use ozone_client::wire::settings::ownership::Rule;
use ozone_client::wire::settings::{Ownership, PublicAccessBlock};

use crate::error::Result;
use crate::output::Format;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Changes {
    /// Turn all four settings of the public access block on or off
    #[arg(long, value_name = "BOOL")]
    block_public: Option<bool>,
    /// ObjectWriter, BucketOwnerPreferred, or BucketOwnerEnforced, which disables ACLs
    #[arg(long, value_name = "RULE", value_parser = parse_rule)]
    ownership: Option<Rule>,
    #[command(flatten)]
    format: Format,
}

fn parse_rule(text: &str) -> std::result::Result<Rule, String> {
    let all = [
        Rule::ObjectWriter,
        Rule::BucketOwnerPreferred,
        Rule::BucketOwnerEnforced,
    ];
    let found = all
        .into_iter()
        .find(|it| format!("{it:?}").eq_ignore_ascii_case(text));
    found.ok_or_else(|| format!("use one of {all:?}"))
}

impl Changes {
    /// Makes the changes, and prints the settings.
    pub(super) async fn run(self, objects: &Objects, (volume, bucket): (&str, &str)) -> Result<()> {
        if let Some(on) = self.block_public {
            let block = PublicAccessBlock {
                block_public_acls: on,
                ignore_public_acls: on,
                block_public_policy: on,
                restrict_public_buckets: on,
            };
            objects.set_bucket_setting(volume, bucket, block).await?;
        }
        if let Some(rule) = self.ownership {
            let ownership = Ownership { rule: rule.into() };
            objects
                .set_bucket_setting(volume, bucket, ownership)
                .await?;
        }
        let block = objects
            .bucket_setting::<PublicAccessBlock>(volume, bucket)
            .await?
            .unwrap_or_default();
        let ownership = objects
            .bucket_setting::<Ownership>(volume, bucket)
            .await?
            .unwrap_or_default();
        let shown = serde_json::json!({
            "blockPublicAcls": block.block_public_acls,
            "ignorePublicAcls": block.ignore_public_acls,
            "blockPublicPolicy": block.block_public_policy,
            "restrictPublicBuckets": block.restrict_public_buckets,
            "ownership": format!("{:?}", ownership.rule()),
        });
        self.format.print(&shown).await
    }
}
