//! Replication options and their JSON output.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, Command, ValueEnum};
use ozone_client::model::Redundancy;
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

/// Returns the parser of an option that takes only a number of replicas.
pub fn redundancy_parser() -> impl TypedValueParser<Value = Redundancy> {
    let values = [
        PossibleValue::new("ONE")
            .aliases(["1", "one"])
            .help("One replica"),
        PossibleValue::new("THREE")
            .aliases(["3", "three"])
            .help("Three replicas, on different datanodes"),
    ];
    PossibleValuesParser::new(values)
        .try_map(|text| text.to_ascii_uppercase().parse::<Redundancy>())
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
            kind: None,
            replication,
        }
    }

    /// Returns the replication given on the command line, if any.
    pub(crate) fn explicit(&self) -> Result<Option<Redundancy>> {
        if self.kind.is_none() && self.replication.is_none() {
            return Ok(None);
        }
        let kind = self.kind.unwrap_or(Kind::Ratis);
        replication(kind, self.replication.as_deref().unwrap_or("THREE")).map(Some)
    }

    /// Like `explicit`, but falls back to `ozone.replication` and `ozone.replication.type`.
    pub(crate) fn or_configured(&self, config: &Config) -> Result<Option<Redundancy>> {
        if self.kind.is_some() {
            return self.explicit();
        }
        let value = |key| config.get_str(key).map(|v| (!v.is_empty()).then_some(v));
        let configured = Self {
            kind: value("ozone.replication.type")?
                .map(|kind| {
                    let unknown = |_| unknown_kind(kind, "ozone.replication.type");
                    Kind::from_str(kind, true).map_err(unknown)
                })
                .transpose()
                .map_err(CliError::Argument)?,
            replication: self
                .replication
                .as_deref()
                .or(value("ozone.replication")?)
                .map(str::to_owned),
        };
        configured.explicit()
    }
}

fn replication(kind: Kind, replicas: &str) -> Result<Redundancy> {
    let invalid = |why: &str| CliError::Argument(format!("Invalid replication {replicas}: {why}"));
    if kind != Kind::Ratis {
        return Err(invalid(
            "only RATIS with ONE or THREE replicas is supported",
        ));
    }
    replicas
        .to_ascii_uppercase()
        .parse()
        .map_err(|_| invalid("RATIS requires ONE or THREE replicas"))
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
        let (three, none) = (options(None, Some("3")), options(None, None));
        assert_eq!(factor(&three, &one), Some(ReplicationFactor::Three));
        assert_eq!(factor(&none, &one), Some(ReplicationFactor::One));
        assert_eq!(factor(&none, &plain), None);
        let kind_only = options(Some(Kind::Ratis), None);
        assert_eq!(factor(&kind_only, &plain), Some(ReplicationFactor::Three));
    }

    #[test]
    fn unsupported_replication_is_rejected() {
        assert!(options(None, Some("TWO")).explicit().is_err());
        let config = Config::from_pairs([("ozone.replication.type", "STANDALONE")]).unwrap();
        let error = options(None, None).or_configured(&config).unwrap_err();
        let error = error.to_string();
        assert!(error.contains("Invalid value 'STANDALONE'"), "{error}");
        assert!(options(None, Some("3")).or_configured(&config).is_err());
        let ec = options(Some(Kind::Ec), Some("rs-3-2-1024k"));
        let error = ec.explicit().unwrap_err().to_string();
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
