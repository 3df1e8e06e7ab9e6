//! The quota options, and `setquota` and `clrquota` of volumes, buckets and directories.

use ozone_client::objects::QuotaChange;
use ozone_common::units::parse_size;

use crate::args::address::Address;
use crate::error::{CliError, Result};
use crate::shell::Shell;

/// The quotas of a volume, bucket or directory.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct QuotaOptions {
    /// Maximum space, counting all replicas, such as 10GB, 10GiB or 1.5TB
    #[arg(
        long = "space-quota",
        visible_alias = "quota",
        value_name = "SIZE",
        allow_negative_numbers = true
    )]
    space: Option<String>,
    /// Maximum number of buckets in a volume, or of files and directories in a bucket or directory
    #[arg(
        long = "namespace-quota",
        value_name = "COUNT",
        allow_negative_numbers = true
    )]
    namespace: Option<String>,
}

impl QuotaOptions {
    /// Parses the space quota, in bytes.
    pub(crate) fn space(&self) -> Result<Option<i64>> {
        quota("space", self.space.as_deref(), |text| parse_size(text).ok())
    }

    /// Parses the namespace quota, a number of buckets or keys.
    pub(crate) fn namespace(&self) -> Result<Option<i64>> {
        let parse = |text: &str| text.parse().ok();
        quota("namespace", self.namespace.as_deref(), parse)
    }
}

/// The quota commands of one kind of object.
#[derive(Debug, Clone, clap::Subcommand)]
pub(crate) enum QuotaCommand {
    /// Set the quota
    Setquota {
        /// The volume, bucket or directory: [o3://HOST[:PORT]/]VOLUME[/BUCKET[/DIRECTORY]]
        #[arg(value_name = "URI")]
        uri: String,
        #[command(flatten)]
        quota: QuotaOptions,
    },
    /// Clear the quota
    Clrquota {
        /// The volume, bucket or directory: [o3://HOST[:PORT]/]VOLUME[/BUCKET[/DIRECTORY]]
        #[arg(value_name = "URI")]
        uri: String,
        /// Clear the space quota
        #[arg(long)]
        space_quota: bool,
        /// Clear the quota on the number of buckets, files and directories
        #[arg(long)]
        namespace_quota: bool,
    },
}

impl QuotaCommand {
    /// `check` refuses the address of another kind of object.
    pub(crate) async fn run(
        self,
        shell: &Shell<'_>,
        check: fn(&Address) -> Result<()>,
    ) -> Result<()> {
        let (uri, verb, space, names) = match self {
            Self::Setquota { uri, quota } => (uri, "set", quota.space()?, quota.namespace()?),
            Self::Clrquota {
                uri,
                space_quota,
                namespace_quota,
            } => (
                uri,
                "clear",
                space_quota.then_some(-1),
                namespace_quota.then_some(-1),
            ),
        };
        let address = shell.address(&uri).await?;
        check(&address)?;
        if space.or(names).is_none() {
            return Err(CliError::Argument(format!(
                "At least one of the quota {verb} flag is required."
            )));
        }
        let objects = shell.client(&address).await?.objects();
        Ok(objects
            .set_quota(address.parts(), QuotaChange { space, names })
            .await?)
    }
}

fn quota(
    kind: &str,
    text: Option<&str>,
    parse: impl Fn(&str) -> Option<u64>,
) -> Result<Option<i64>> {
    let Some(text) = text else {
        return Ok(None);
    };
    let expected = match kind {
        "space" => "size, such as 500MB, 10GiB or 1.5TB",
        _ => "integer",
    };
    match parse(text).and_then(|value| i64::try_from(value).ok()) {
        Some(value) if value > 0 => Ok(Some(value)),
        // Ozone has a separate message for zero and negative numbers.
        _ if text.parse::<i64>().is_ok() => Err(CliError::Argument(format!(
            "Invalid value for {kind} quota: {text}"
        ))),
        _ => Err(CliError::Argument(format!(
            "{text} is invalid: a {kind} quota must be a positive {expected}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(space: &str, namespace: &str) -> QuotaOptions {
        QuotaOptions {
            space: Some(space.to_owned()),
            namespace: Some(namespace.to_owned()),
        }
    }

    #[test]
    fn space_and_namespace_quotas_are_parsed() {
        let quotas = options("10GB", "100");
        assert_eq!(quotas.space().unwrap(), Some(10 << 30));
        assert_eq!(quotas.namespace().unwrap(), Some(100));
        assert_eq!(options("10GiB", "1").space().unwrap(), Some(10 << 30));
        assert_eq!(options("1.5TB", "1").space().unwrap(), Some(3 << 39));
        assert_eq!(QuotaOptions::default().space().unwrap(), None);
    }

    #[test]
    fn a_quota_is_a_positive_number() {
        for text in ["0", "-1"] {
            let quotas = options(text, text);
            let error = quotas.space().unwrap_err().to_string();
            assert_eq!(error, format!("Invalid value for space quota: {text}"));
            let error = quotas.namespace().unwrap_err().to_string();
            assert_eq!(error, format!("Invalid value for namespace quota: {text}"));
        }
        for text in ["ten", "1.5XB", "1.5", ""] {
            let quotas = options(text, text);
            let wanted = format!("{text} is invalid");
            let error = quotas.space().unwrap_err().to_string();
            assert!(error.starts_with(&wanted), "{error}");
            let error = quotas.namespace().unwrap_err().to_string();
            assert!(error.starts_with(&wanted), "{error}");
        }
    }
}
