//! The parameters of a request. As in HDFS, names ignore case, an empty value is none, and unknown names are ignored.

use std::str::FromStr;

use http::Uri;
use ozone_client::ofs::NewMode;

use crate::error::{Exception, RemoteError, Result};

/// The sticky bit and all rights. WebHDFS has no set-uid and set-gid.
pub(crate) const MODE_BITS: u32 = 0o1777;

#[derive(Debug, Clone)]
pub(crate) struct Query(Vec<(String, String)>);

pub(crate) fn invalid(name: &str, expected: &str) -> RemoteError {
    Exception::IllegalArgument.with(format!(
        "Invalid value for webhdfs parameter \"{name}\": expected {expected}"
    ))
}

impl Query {
    pub(crate) fn of(uri: &Uri) -> Self {
        let pairs: Vec<(String, String)> =
            serde_urlencoded::from_str(uri.query().unwrap_or_default()).unwrap_or_default();
        let given = pairs.into_iter().filter(|(_, value)| !value.is_empty());
        Self(
            given
                .map(|(name, value)| (name.to_ascii_lowercase(), value))
                .collect(),
        )
    }

    /// Replaces or removes a parameter.
    pub(crate) fn set(&mut self, name: &str, value: Option<String>) {
        self.0.retain(|(other, _)| other != name);
        self.0.extend(value.map(|value| (name.to_owned(), value)));
    }

    pub(crate) fn encode(&self) -> String {
        serde_urlencoded::to_string(&self.0).unwrap_or_default()
    }

    pub(crate) fn all(&self, name: &str) -> Vec<&str> {
        let found = self.0.iter().filter(|(other, _)| other == name);
        found.map(|(_, value)| value.as_str()).collect()
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).first().copied()
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str> {
        self.get(name).ok_or_else(|| invalid(name, "a value"))
    }

    pub(crate) fn flag(&self, name: &str, default: bool) -> Result<bool> {
        let parse = |text: &str| {
            text.to_ascii_lowercase()
                .parse::<bool>()
                .map_err(|_| invalid(name, "true or false"))
        };
        self.get(name).map_or(Ok(default), parse)
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let parse = |text: &str| {
            text.parse::<T>()
                .map_err(|_| invalid(name, "a number in its range"))
        };
        self.get(name)
            .filter(|text| *text != "null")
            .map(parse)
            .transpose()
    }

    /// Parses a list of `known` words, and returns for each whether it occurs.
    pub(crate) fn words<const N: usize>(&self, name: &str, known: [&str; N]) -> Result<[bool; N]> {
        let mut found = [false; N];
        for word in self.get(name).into_iter().flat_map(|list| list.split(',')) {
            let at = known
                .iter()
                .position(|known| known.eq_ignore_ascii_case(word.trim()));
            found[at.ok_or_else(|| invalid(name, &known.join(", ")))?] = true;
        }
        Ok(found)
    }

    pub(crate) fn mode(&self, name: &str) -> Result<Option<u32>> {
        let parse = |text: &str| {
            let mode = u32::from_str_radix(text, 8)
                .ok()
                .filter(|mode| *mode <= MODE_BITS);
            mode.ok_or_else(|| invalid(name, "an octal number up to 1777"))
        };
        self.get(name).map(parse).transpose()
    }

    /// Hadoop's client sends the mode of a new file both with and without its umask.
    pub(crate) fn new_mode(&self) -> Result<Option<NewMode>> {
        let unmasked = self.mode("unmaskedpermission")?.unwrap_or(0);
        Ok(self.mode("permission")?.map(|masked| NewMode {
            bits: masked | unmasked,
            umask: unmasked & !masked,
        }))
    }

    /// Returns the bytes that `offset` and `length` select.
    pub(crate) fn range(&self) -> Result<std::ops::Range<u64>> {
        let offset: u64 = self.number("offset")?.unwrap_or(0);
        Ok(offset..offset.saturating_add(self.number("length")?.unwrap_or(u64::MAX)))
    }
}
