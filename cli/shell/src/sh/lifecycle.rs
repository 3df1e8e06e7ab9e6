//! `ozone sh bucket lifecycle`.

use clap::Subcommand;
use ozone_client::wire::settings::{Due, Lifecycle, LifecycleFilter, LifecycleRule};
use serde_json::{Value, json};

use crate::error::{CliError, Result};
use crate::output::Format;
use crate::output::json::{Instant, pairs};
use crate::shell::Shell;

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum LifecycleCommand {
    /// List the rules of a bucket
    #[command(visible_alias = "ls")]
    List {
        /// [o3://HOST[:PORT]/]VOLUME/BUCKET
        uri: String,
        #[command(flatten)]
        format: Format,
    },
    /// Add a rule, or replace the one with this id
    Set {
        /// [o3://HOST[:PORT]/]VOLUME/BUCKET
        uri: String,
        #[command(flatten)]
        rule: RuleOptions,
    },
    /// Delete a rule
    Delete {
        /// [o3://HOST[:PORT]/]VOLUME/BUCKET
        uri: String,
        /// The name of the rule
        #[arg(long)]
        id: String,
    },
}

#[derive(Debug, Clone, clap::Args)]
#[command(group = clap::ArgGroup::new("transitions").multiple(true))]
pub(crate) struct RuleOptions {
    /// The name of the rule
    #[arg(long)]
    id: String,
    /// Only keys with this prefix (default: all keys)
    #[arg(long)]
    prefix: Option<String>,
    /// Delete keys at this age
    #[arg(long, value_name = "DAYS")]
    expire: Option<u32>,
    /// Convert keys to erasure coding and move them to the storage type DISK at this age
    #[arg(long, value_name = "DAYS", group = "transitions")]
    transition: Option<u32>,
    /// Delete versions this long after they were replaced
    #[arg(long, value_name = "DAYS")]
    expire_noncurrent: Option<u32>,
    /// Keep this many of the newest replaced versions of each key, whatever their age
    #[arg(long, value_name = "N", requires = "expire_noncurrent")]
    keep_noncurrent: Option<u32>,
    /// Convert replaced versions as --transition does, this long after they were replaced
    #[arg(long, value_name = "DAYS", group = "transitions")]
    transition_noncurrent: Option<u32>,
    /// Make the transitions only move data from SSD to DISK, without erasure coding
    #[arg(long, requires = "transitions")]
    keep_redundancy: bool,
    /// Remove delete markers that have no versions left
    #[arg(long, conflicts_with = "expire")]
    expire_markers: bool,
    /// Abort multipart uploads at this age
    #[arg(long, value_name = "DAYS")]
    abort_uploads: Option<u32>,
}

impl LifecycleCommand {
    pub(crate) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let (Self::List { uri, .. } | Self::Set { uri, .. } | Self::Delete { uri, .. }) = &self;
        let address = shell.address(uri).await?;
        let (volume, bucket) = address.bucket()?;
        let objects = shell.client(&address).await?.objects();
        match self {
            Self::List { format, .. } => {
                let found = objects.bucket_setting::<Lifecycle>(volume, bucket).await?;
                let rules = found.unwrap_or_default().rules;
                format
                    .print(&Vec::from_iter(rules.into_iter().map(view)))
                    .await
            }
            Self::Set { rule, .. } => Ok(objects
                .set_lifecycle_rule(volume, bucket, rule.into())
                .await?),
            Self::Delete { id, .. } => {
                match objects.delete_lifecycle_rule(volume, bucket, &id).await? {
                    true => Ok(()),
                    false => Err(CliError::Argument(format!(
                        "There is no rule {id}: see `ozone sh bucket lifecycle list`."
                    ))),
                }
            }
        }
    }
}

impl From<RuleOptions> for LifecycleRule {
    fn from(options: RuleOptions) -> Self {
        let after = |days| Due {
            days,
            ..Default::default()
        };
        let transition = |days| Due {
            keeps_redundancy: options.keep_redundancy,
            ..after(days)
        };
        let spared_versions = options.keep_noncurrent.unwrap_or(0);
        Self {
            id: options.id,
            enabled: true,
            filter: Some(LifecycleFilter {
                prefix: options.prefix,
                ..Default::default()
            }),
            expiration: options.expire.map(after),
            transition: options.transition.map(transition),
            noncurrent_expiration: options.expire_noncurrent.map(|days| Due {
                spared_versions,
                ..after(days)
            }),
            noncurrent_transition: options.transition_noncurrent.map(transition),
            expires_lone_markers: options.expire_markers.then_some(true),
            upload_days: options.abort_uploads,
        }
    }
}

fn view(rule: LifecycleRule) -> Value {
    let due = |due: Due| match (due.date_ms, due.spared_versions) {
        (Some(ms), _) => json!({ "date": Instant(ms) }),
        (None, 0) => json!({ "days": due.days }),
        (None, keep) => json!({ "days": due.days, "keep": keep }),
    };
    let transition = |it: Due| {
        let mut view = due(it);
        if it.keeps_redundancy {
            view["keepRedundancy"] = true.into();
        }
        view
    };
    let filter = rule.filter.unwrap_or_default();
    let mut view = json!({
        "id": rule.id,
        "enabled": rule.enabled,
        "prefix": filter.prefix,
        "tags": pairs(filter.tags),
        "largerThan": filter.larger_than,
        "smallerThan": filter.smaller_than,
        "expire": rule.expiration.map(due),
        "transition": rule.transition.map(transition),
        "expireNoncurrent": rule.noncurrent_expiration.map(due),
        "transitionNoncurrent": rule.noncurrent_transition.map(transition),
        "expireMarkers": rule.expires_lone_markers,
        "abortUploads": rule.upload_days.map(|days| json!({ "days": days })),
    });
    if let Some(fields) = view.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    view
}
