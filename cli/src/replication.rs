//! Replication options and their JSON output.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, Command, ValueEnum};
use ozone_client::proto::Replication;
use ozone_client::wire::hdds::{ReplicationFactor, ReplicationType};
use ozone_common::config::Config;
use serde::Serialize;

use crate::error::{CliError, Result};

/// The replication types that the command line accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    #[value(name = "RATIS")]
    Ratis,
    #[value(name = "EC")]
    Ec,
}

/// Parses a replication type, with Ozone's error message for unknown types.
#[derive(Debug, Clone)]
struct KindParser;

impl TypedValueParser for KindParser {
    type Value = Kind;

    fn parse_ref(
        &self,
        command: &Command,
        _: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Kind, clap::Error> {
        let value = value.to_string_lossy();
        let kind = Kind::from_str(&value, true);
        kind.map_err(|_| {
            let text = unknown_kind(&value, "option '--type'");
            command.clone().error(ErrorKind::InvalidValue, text)
        })
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        let values = Kind::value_variants().iter();
        Some(Box::new(values.filter_map(Kind::to_possible_value)))
    }
}

fn unknown_kind(value: &str, origin: &str) -> String {
    format!("Invalid value '{value}' for {origin}. Supported values are: RATIS, EC.")
}

/// Replication options.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct ReplicationOptions {
    /// Replication type
    #[arg(
        short = 't',
        long = "type",
        visible_alias = "replication-type",
        ignore_case = true,
        value_parser = KindParser
    )]
    kind: Option<Kind>,
    /// Replication factor: ONE or THREE
    #[arg(short, long, value_name = "REPLICATION")]
    replication: Option<String>,
}

impl ReplicationOptions {
    /// Sets only the factor, for commands where `-t` has another meaning.
    pub(crate) fn from_factor(replication: Option<String>) -> Self {
        Self {
            kind: replication.as_ref().map(|_| Kind::Ratis),
            replication,
        }
    }

    /// Returns the replication given on the command line, if any. As in Ozone, `--replication` needs a type: from
    /// `--type`, or from `ozone.replication.type`.
    pub(crate) fn explicit(&self, config: &Config) -> Result<Option<Replication>> {
        let replicas = self.replication.as_deref();
        let kind = match (self.kind, replicas) {
            (None, None) => return Ok(None),
            (Some(kind), _) => kind,
            (None, Some(replicas)) => configured_kind(config)?.ok_or_else(|| {
                CliError::Argument(format!(
                    "Replication type must be specified for: {replicas}. Add --type RATIS"
                ))
            })?,
        };
        replication(kind, replicas).map(Some)
    }

    /// Like `explicit`, but falls back to `ozone.replication` and `ozone.replication.type`.
    pub(crate) fn or_configured(&self, config: &Config) -> Result<Option<Replication>> {
        if let Some(explicit) = self.explicit(config)? {
            return Ok(Some(explicit));
        }
        match (
            configured_kind(config)?,
            config.get_str("ozone.replication")?,
        ) {
            (None, "") => Ok(None),
            (kind, replicas) => {
                let replicas = Some(replicas).filter(|it| !it.is_empty());
                replication(kind.unwrap_or(Kind::Ratis), replicas).map(Some)
            }
        }
    }
}

fn configured_kind(config: &Config) -> Result<Option<Kind>> {
    const KEY: &str = "ozone.replication.type";
    match config.get_str(KEY)? {
        "" => Ok(None),
        kind => match Kind::from_str(kind, true) {
            Ok(kind) => Ok(Some(kind)),
            Err(_) => Err(CliError::Argument(unknown_kind(kind, KEY))),
        },
    }
}

fn replication(kind: Kind, replicas: Option<&str>) -> Result<Replication> {
    let replicas = replicas.unwrap_or("THREE");
    let invalid = |why: &str| CliError::Argument(format!("Invalid replication {replicas}: {why}"));
    if kind != Kind::Ratis {
        return Err(invalid(
            "only RATIS with ONE or THREE replicas is supported",
        ));
    }
    let factor = match replicas.to_ascii_uppercase().as_str() {
        "ONE" | "1" => ReplicationFactor::One,
        "THREE" | "3" => ReplicationFactor::Three,
        _ => return Err(invalid("RATIS requires ONE or THREE replicas")),
    };
    Ok(Replication {
        r#type: ReplicationType::Ratis.into(),
        factor: factor.into(),
    })
}

/// `replicationConfig` of a bucket or key.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplicationView {
    replication_factor: &'static str,
    required_nodes: i32,
    minimum_nodes: i32,
    replication_type: &'static str,
}

impl ReplicationView {
    pub fn new(kind: ReplicationType, factor: ReplicationFactor) -> Self {
        Self {
            replication_factor: factor.as_str_name(),
            required_nodes: factor.into(),
            minimum_nodes: 1,
            replication_type: kind.as_str_name(),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn options(kind: Option<Kind>, replication: Option<&str>) -> ReplicationOptions {
        let replication = replication.map(str::to_owned);
        ReplicationOptions { kind, replication }
    }

    fn factor(options: &ReplicationOptions, config: &Config) -> Option<ReplicationFactor> {
        let replication = options.or_configured(config).unwrap();
        replication.map(|r| r.factor())
    }

    #[test]
    fn the_command_line_wins_over_the_configuration() {
        let plain = Config::default();
        let one = Config::from_pairs([("ozone.replication", "ONE")]).unwrap();
        let (three, none) = (options(Some(Kind::Ratis), Some("3")), options(None, None));
        assert_eq!(factor(&three, &one), Some(ReplicationFactor::Three));
        assert_eq!(factor(&none, &one), Some(ReplicationFactor::One));
        assert_eq!(factor(&none, &plain), None);
        let kind_only = options(Some(Kind::Ratis), None);
        assert_eq!(factor(&kind_only, &plain), Some(ReplicationFactor::Three));
    }

    #[test]
    fn a_factor_needs_a_type_from_the_command_line_or_the_configuration() {
        let one = options(None, Some("ONE"));
        let error = one.explicit(&Config::default()).unwrap_err().to_string();
        assert!(error.contains("--type RATIS"), "{error}");
        let typed = Config::from_pairs([("ozone.replication.type", "RATIS")]).unwrap();
        assert_eq!(factor(&one, &typed), Some(ReplicationFactor::One));
    }

    #[test]
    fn unsupported_replication_is_rejected() {
        let plain = Config::default();
        assert!(
            options(Some(Kind::Ratis), Some("TWO"))
                .explicit(&plain)
                .is_err()
        );
        let config = Config::from_pairs([("ozone.replication.type", "STANDALONE")]).unwrap();
        let error = options(None, None).or_configured(&config).unwrap_err();
        let error = error.to_string();
        assert!(error.contains("Invalid value 'STANDALONE'"), "{error}");
        let ec = options(Some(Kind::Ec), Some("rs-3-2-1024k"));
        let error = ec.explicit(&plain).unwrap_err().to_string();
        assert!(error.contains("rs-3-2-1024k"), "{error}");
    }

    #[test]
    fn three_replicas_need_three_nodes() {
        let view = ReplicationView::new(ReplicationType::Ratis, ReplicationFactor::Three);
        let text = serde_json::to_string(&view).unwrap();
        assert_eq!(
            text,
            "{\"replicationFactor\":\"THREE\",\"requiredNodes\":3,\"minimumNodes\":1,\
             \"replicationType\":\"RATIS\"}"
        );
    }
}
