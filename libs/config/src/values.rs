//! Validation and typed getters for configuration values.

use std::path::PathBuf;
use std::time::Duration;

use super::error::{ConfigError, Source};
use super::keys::{self, KeySpec, Kind};
use super::{Config, DiskDir, HostPort};
use ozone_common::units::{parse_duration, parse_size};

const PERCENTAGE: &str = "a number above 0 and below 100";

/// Validates `value` against the key's type.
pub(super) fn check(
    spec: &KeySpec,
    key: &str,
    value: &str,
    source: &Source,
) -> Result<(), ConfigError> {
    let bad = |expected: &str| Err(ConfigError::bad_value(key, value, source, expected));
    match spec.kind {
        Kind::Text | Kind::List => Ok(()),
        Kind::Size => match parse_size(value) {
            Ok(0) if spec.above_zero => bad(&above_zero("a size", spec)),
            Ok(_) => Ok(()),
            Err(error) => Err(ConfigError::unit(key, source, &error)),
        },
        Kind::Duration => match parse_duration(value) {
            Ok(Duration::ZERO) if spec.above_zero => bad(&above_zero("a duration", spec)),
            Ok(_) => Ok(()),
            Err(error) => Err(ConfigError::unit(key, source, &error)),
        },
        Kind::Int => match value.trim().parse::<u64>() {
            Ok(0) if spec.above_zero => bad(&above_zero("a whole number", spec)),
            Ok(_) => Ok(()),
            Err(_) => bad("a whole number, 0 or more"),
        },
        Kind::Limit if !matches!(value.trim().parse::<i64>(), Ok(-1..)) => {
            bad("a whole number, or -1 for no limit")
        }
        Kind::Fraction if parse_fraction(value).is_none() => bad("a number between 0 and 1"),
        Kind::Percentage if parse_percentage(value).is_none() => bad(PERCENTAGE),
        Kind::Bool if value.trim().parse::<bool>().is_err() => bad("true or false"),
        Kind::Address(port) if HostPort::parse_with(value, port).is_err() => {
            bad("host:port, such as 127.0.0.1:9862")
        }
        Kind::Dirs if parse_dirs(value).is_none() => {
            bad("absolute directories, separated by commas, such as /var/lib/ozone")
        }
        Kind::Choice(words) if !words.contains(&value.trim()) => {
            bad(&format!("one of {}", words.join(", ")))
        }
        _ => Ok(()),
    }
}

fn above_zero(what: &str, spec: &KeySpec) -> String {
    match spec.default {
        Some(default) => format!("{what} above 0, such as {default}"),
        None => format!("{what} above 0"),
    }
}

impl Config {
    /// Returns the value or default of a key; fails if it has neither.
    pub fn get_str(&self, key: &str) -> Result<&str, ConfigError> {
        let spec = registered(key)?;
        self.get(key).ok_or_else(|| ConfigError::Missing {
            keys: vec![key.to_owned()],
            example: spec.doc.to_owned(),
        })
    }

    /// Returns the non-empty items of a comma-separated list.
    pub fn get_list(&self, key: &str) -> Result<Vec<String>, ConfigError> {
        Ok(split(self.get_str(key)?).map(str::to_owned).collect())
    }

    /// Returns a size in bytes.
    pub fn get_size(&self, key: &str) -> Result<u64, ConfigError> {
        parse_size(self.get_str(key)?)
            .map_err(|error| ConfigError::unit(key, self.source(key), &error))
    }

    pub fn get_duration(&self, key: &str) -> Result<Duration, ConfigError> {
        parse_duration(self.get_str(key)?)
            .map_err(|error| ConfigError::unit(key, self.source(key), &error))
    }

    pub fn get_int(&self, key: &str) -> Result<u64, ConfigError> {
        let value = self.get_str(key)?;
        let parsed = value.trim().parse();
        parsed.map_err(|_| self.bad(key, value, "a whole number, 0 or more"))
    }

    /// Returns `u64::MAX` for -1.
    pub fn get_limit(&self, key: &str) -> Result<u64, ConfigError> {
        match self.get_str(key)?.trim() {
            "-1" => Ok(u64::MAX),
            _ => self.get_int(key),
        }
    }

    pub fn get_port(&self, key: &str) -> Result<u16, ConfigError> {
        let value = self.get_str(key)?;
        let parsed = value.trim().parse();
        parsed.map_err(|_| self.bad(key, value, "a port, 0 to 65535"))
    }

    /// Returns a number between 0 and 1.
    pub fn get_fraction(&self, key: &str) -> Result<f64, ConfigError> {
        let value = self.get_str(key)?;
        parse_fraction(value).ok_or_else(|| self.bad(key, value, "a number between 0 and 1"))
    }

    /// Returns a number above 0 and below 100.
    pub fn get_percentage(&self, key: &str) -> Result<f64, ConfigError> {
        let value = self.get_str(key)?;
        parse_percentage(value).ok_or_else(|| self.bad(key, value, PERCENTAGE))
    }

    pub fn get_bool(&self, key: &str) -> Result<bool, ConfigError> {
        let value = self.get_str(key)?;
        let parsed = value.trim().parse();
        parsed.map_err(|_| self.bad(key, value, "true or false"))
    }

    /// Returns an address. A bare host gets the key's default port.
    pub fn get_address(&self, key: &str) -> Result<HostPort, ConfigError> {
        let value = self.get_str(key)?;
        let port = match registered(key)?.kind {
            Kind::Address(port) => port,
            _ => 0,
        };
        HostPort::parse_with(value, port)
            .map_err(|_| self.bad(key, value, "host:port, such as 127.0.0.1:9862"))
    }

    /// Returns the directories of the key, or of its first fallback that is set. Strips storage type prefixes such as
    /// `[SSD]`.
    pub fn get_dirs(&self, key: &str) -> Result<Vec<PathBuf>, ConfigError> {
        Ok(self.find_dirs(key)?.1)
    }

    /// Returns the entries of a key without a fallback, with their storage types.
    pub fn get_disks(&self, key: &str) -> Result<Vec<DiskDir>, ConfigError> {
        self.find_dirs(key)?;
        let entries = split(self.get(key).unwrap_or_default());
        Ok(entries.filter_map(|it| it.parse().ok()).collect())
    }

    /// Creates the directories of these keys, following fallbacks. An error names the key of the unusable directory.
    /// Blocks.
    pub fn create_dirs(&self, keys: &[impl AsRef<str>]) -> Result<(), ConfigError> {
        for key in keys {
            let (key, dirs) = self.find_dirs(key.as_ref())?;
            for dir in dirs {
                if let Err(source) = std::fs::create_dir_all(&dir) {
                    return Err(ConfigError::Unusable { key, dir, source });
                }
            }
        }
        Ok(())
    }

    /// Returns the key that is set (`key` or a fallback) and the resulting directories.
    fn find_dirs(&self, key: &str) -> Result<(String, Vec<PathBuf>), ConfigError> {
        let mut tried = Vec::new();
        let mut below: Vec<&str> = Vec::new();
        let (mut name, mut spec) = (key.to_owned(), registered(key)?);
        loop {
            tried.push(name.clone());
            if let Some(value) = self.get(&name).filter(|value| !value.trim().is_empty()) {
                let dirs = parse_dirs(value).ok_or_else(|| {
                    self.bad(
                        &name,
                        value,
                        if value.contains('[') {
                            "absolute directories, after [SSD] or [DISK] or neither"
                        } else {
                            "absolute directories"
                        },
                    )
                })?;
                let place = |dir: PathBuf| below.iter().rev().fold(dir, |dir, sub| dir.join(sub));
                return Ok((name, dirs.into_iter().map(place).collect()));
            }
            let Some(fallback) = spec.fallback else {
                return Err(ConfigError::Missing {
                    keys: tried,
                    example: "set one to a directory on this machine, such as /var/lib/ozone"
                        .to_owned(),
                });
            };
            if !fallback.below.is_empty() {
                below.push(fallback.below);
            }
            (name, spec) = (fallback.key.to_owned(), registered(fallback.key)?);
        }
    }

    /// Returns the first directory of [`Self::get_dirs`].
    pub fn get_dir(&self, key: &str) -> Result<PathBuf, ConfigError> {
        // `get_dirs` returns at least one directory.
        let dirs = self.get_dirs(key)?;
        dirs.into_iter().next().ok_or_else(|| ConfigError::Missing {
            keys: vec![key.to_owned()],
            example: "set it to a directory on this machine".to_owned(),
        })
    }

    /// Returns the error for an invalid `value` of `key`. `expected` describes the valid values.
    pub fn bad(&self, key: &str, value: &str, expected: &str) -> ConfigError {
        ConfigError::bad_value(key, value, self.source(key), expected)
    }
}

fn registered(key: &str) -> Result<&'static KeySpec, ConfigError> {
    keys::spec(key).ok_or_else(|| ConfigError::NotRegistered {
        key: key.to_owned(),
    })
}

fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
}

fn parse_fraction(text: &str) -> Option<f64> {
    let value: f64 = text.trim().parse().ok()?;
    (0.0..=1.0).contains(&value).then_some(value)
}

fn parse_percentage(text: &str) -> Option<f64> {
    let value: f64 = text.trim().parse().ok()?;
    (value > 0.0 && value < 100.0).then_some(value)
}

/// Parses a non-empty list of absolute paths.
fn parse_dirs(text: &str) -> Option<Vec<PathBuf>> {
    let dirs = split(text).map(|part| Some(part.parse::<DiskDir>().ok()?.path));
    let dirs: Vec<PathBuf> = dirs.collect::<Option<_>>()?;
    (!dirs.is_empty() && dirs.iter().all(|dir| dir.is_absolute())).then_some(dirs)
}
