//! Replication options and their JSON output.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, Command, ValueEnum};
use ozone_client::model::Redundancy;
use ozone_config::Config;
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

/// Returns the parser of an option that takes a number of replicas or a scheme.
pub fn redundancy_parser() -> impl TypedValueParser<Value = Redundancy> {
    StringValueParser::new().try_map(|text| text.to_ascii_uppercase().parse::<Redundancy>())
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
    /// Number of replicas (ONE or THREE), or an erasure code: rs-3-2-1024k, rs-6-3-1024k or rs-10-4-1024k
    #[arg(short, long, value_name = "REPLICATION")]
    replication: Option<String>,
}

const SCHEME_REQUIRED: &str =
    "EC requires --replication rs-3-2-1024k, rs-6-3-1024k or rs-10-4-1024k";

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
        if self.kind == Some(Kind::Ec) && self.replication.is_none() {
            return Err(CliError::Argument(SCHEME_REQUIRED.to_owned()));
        }
        replication(self.kind, self.replication.as_deref().unwrap_or("THREE")).map(Some)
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

/// Without a type, the name decides.
fn replication(kind: Option<Kind>, name: &str) -> Result<Redundancy> {
    let is_striped = kind.map_or(name.contains('-'), |kind| kind == Kind::Ec);
    let parsed = name.to_ascii_uppercase().parse::<Redundancy>().ok();
    parsed
        .filter(|it| it.scheme().is_some() == is_striped)
        .ok_or_else(|| {
            let remedy = match is_striped {
                true => SCHEME_REQUIRED,
                false => "RATIS requires ONE or THREE replicas",
            };
            CliError::Argument(format!(
                "Invalid replication {name}: not supported, {remedy}"
            ))
        })
}

/// `replicationConfig` of a bucket or key.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplicationView {
    #[serde(flatten)]
    parameters: Parameters,
    required_nodes: usize,
    minimum_nodes: usize,
    replication_type: &'static str,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum Parameters {
    Replicated {
        replication_factor: String,
    },
    ErasureCoded {
        data: i32,
        parity: i32,
        ec_chunk_size: i32,
        codec: String,
    },
}

impl ReplicationView {
    pub fn new(redundancy: Redundancy) -> Self {
        let parameters = match redundancy.ec_config() {
            Some(scheme) => Parameters::ErasureCoded {
                data: scheme.data,
                parity: scheme.parity,
                ec_chunk_size: scheme.ec_chunk_size,
                codec: scheme.codec,
            },
            None => Parameters::Replicated {
                replication_factor: redundancy.name(),
            },
        };
        Self {
            parameters,
            required_nodes: redundancy.nodes(),
            minimum_nodes: redundancy.min_readable(),
            replication_type: redundancy.kind().as_str_name(),
        }
    }
}

#[cfg(test)]
mod tests {
    use ozone_client::wire::hdds::ReplicationFactor;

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
        assert!(
            options(Some(Kind::Ratis), Some("rs-3-2-1024k"))
                .explicit()
                .is_err()
        );
        for name in [None, Some("THREE"), Some("rs-4-2-1024k")] {
            let error = options(Some(Kind::Ec), name)
                .explicit()
                .unwrap_err()
                .to_string();
            assert!(error.contains("rs-3-2-1024k"), "{error}");
            assert_eq!(error.contains("Invalid"), name.is_some(), "{error}");
        }
    }

    #[test]
    fn three_replicas_need_three_nodes() {
        let view = ReplicationView::new(Redundancy::THREE);
        let text = serde_json::to_string(&view).unwrap();
        assert_eq!(
            text,
            "{\"replicationFactor\":\"THREE\",\"requiredNodes\":3,\"minimumNodes\":1,\
             \"replicationType\":\"RATIS\"}"
        );
    }
}
