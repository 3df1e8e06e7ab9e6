//! Configuration errors. Each message names the setting and how to correct it.

use std::fmt;
use std::path::PathBuf;

use super::load::DIR_VARIABLE;
use ozone_common::units::UnitError;

/// Where a value came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// Built in.
    Default,
    /// A default of `ozone init` and `ozone join` for a cluster-wide key.
    Setup,
    /// The settings of the cluster.
    Cluster,
    /// A site file.
    File(PathBuf),
    /// An environment variable `OZONE-SITE.XML_<key>`.
    Environment,
    /// `--set` on the command line, or a value set in code.
    CommandLine,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("built-in default"),
            Self::Setup => f.write_str("default of `ozone init`"),
            Self::Cluster => f.write_str("setting of the cluster"),
            Self::File(path) => path.display().fmt(f),
            Self::Environment => f.write_str("environment"),
            Self::CommandLine => f.write_str("command line"),
        }
    }
}

/// An invalid configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A key unknown to both this system and Apache Ozone.
    #[error("{from}: unknown key {key}{}", suggestion(.nearest))]
    UnknownKey {
        key: String,
        from: Source,
        /// The most similar known key, if any.
        nearest: Option<&'static str>,
    },
    /// An invalid value.
    #[error("{from}: bad value {value:?} for {key}: expected {expected}")]
    BadValue {
        key: String,
        value: String,
        from: Source,
        /// Describes the valid values.
        expected: String,
    },
    /// A key asks for a restriction that this system does not have. The value may be a secret, and is not shown.
    #[error(
        "{from}: {key} asks for a restriction that is not enforced: remove the key, and {remedy}"
    )]
    Unenforced {
        key: String,
        from: Source,
        remedy: &'static str,
    },
    /// A cluster cannot store the key or its value.
    #[error("{key} {reason}")]
    NotForCluster { key: String, reason: String },
    /// A required key is not set.
    #[error("{}: {example}", missing(.keys))]
    Missing {
        /// The key, followed by its fallbacks.
        keys: Vec<String>,
        /// Describes a valid value.
        example: String,
    },
    /// A key and its alias are set to different values.
    #[error("{key} and {alias} are the same key but differ: {value:?} and {other:?}")]
    AliasConflict {
        key: &'static str,
        alias: String,
        value: String,
        /// The conflicting value.
        other: String,
    },
    /// A `${name}` reference is undefined or circular.
    #[error("{from}: cannot expand {value:?} of {key}: {reason}")]
    Expansion {
        key: String,
        value: String,
        from: Source,
        reason: String,
    },
    /// A `--set` that is not `key=value`.
    #[error("--set {text:?}: expected key=value")]
    BadSet { text: String },
    /// A file that cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Unreadable {
        path: PathBuf,
        source: std::io::Error,
    },
    /// `OZONE_CONF_DIR` names a directory that does not exist.
    #[error("{DIR_VARIABLE}={}: there is no such directory", dir.display())]
    NoDirectory { dir: PathBuf },
    /// A configured path cannot be created or is not a directory.
    #[error("{key} names {}, which cannot be used: {source}", dir.display())]
    Unusable {
        key: String,
        dir: PathBuf,
        source: std::io::Error,
    },
    /// A file that is not Hadoop configuration XML.
    #[error("{}: {reason}", path.display())]
    Malformed {
        path: PathBuf,
        /// Includes the line number, if known.
        reason: String,
    },
    /// The code requested a key that is not in the registry.
    #[error("{key} is not a registered configuration key")]
    NotRegistered { key: String },
}

impl ConfigError {
    pub(crate) fn unit(key: &str, from: &Source, error: &UnitError) -> Self {
        Self::bad_value(key, &error.text, from, error.expected)
    }

    pub(crate) fn bad_value(key: &str, value: &str, from: &Source, expected: &str) -> Self {
        Self::BadValue {
            key: key.to_owned(),
            value: value.to_owned(),
            from: from.clone(),
            expected: expected.to_owned(),
        }
    }
}

fn suggestion(nearest: &Option<&'static str>) -> String {
    nearest.map_or_else(String::new, |name| format!(" (did you mean {name}?)"))
}

fn missing(keys: &[String]) -> String {
    match keys {
        [] => "nothing is set".to_owned(),
        [only] => format!("{only} is not set"),
        [first, rest @ ..] => format!("{first} is not set, nor is {}", rest.join(" or ")),
    }
}
