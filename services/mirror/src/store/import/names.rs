//! The keys that a bucket cannot hold, and the directories that a filesystem needs for the others.

use ozone_client::wire::version::VersionId;
use ozone_common::names::validate_key_component;

use super::listing::Object;

/// Returns why no bucket can hold the object.
pub(super) fn objection(Object { key, version, .. }: &Object) -> Option<&'static str> {
    Some(match key.as_str() {
        "" => "its name is the prefix",
        _ if key.split('/').any(|it| matches!(it, "." | "..")) => "a URL cannot name it",
        _ if key.contains('\0') => "its name has the character NUL",
        _ if key.split('/').next() == Some(".snapshot") => "that name is reserved",
        _ if version.as_ref()?.parse::<VersionId>().is_err() => {
            "its version id has an unknown form, so it needs --waive versions"
        }
        _ => return None,
    })
}

/// Derives directories from ascending keys.
#[derive(Default)]
pub(super) struct Directories {
    /// The accepted keys that are prefixes of the last one, including itself.
    keys: Vec<String>,
}

impl Directories {
    /// Returns the new directories above the object, or why a filesystem cannot hold it.
    pub(super) fn add<'a>(
        &mut self,
        Object { key, size, .. }: &'a Object,
    ) -> Result<Vec<&'a str>, &'static str> {
        let path = key.strip_suffix('/').filter(|_| *size == 0).unwrap_or(key);
        if path
            .split('/')
            .any(|it| validate_key_component(it.as_bytes()).is_err())
        {
            return Err("it is no valid path, so it needs an object-store bucket");
        }
        if self
            .keys
            .iter()
            .any(|file| key.strip_prefix(file).is_some_and(|it| it.starts_with('/')))
        {
            return Err("its directory is also a file, so it needs an object-store bucket");
        }
        let last = self.keys.last().map_or("", String::as_str);
        let ends = key.match_indices('/').map(|(at, _)| at);
        let new = ends
            .filter(|at| !last.starts_with(&key[..=*at]))
            .map(|at| &key[..at])
            .collect();
        self.keys.retain(|it| key.starts_with(it));
        self.keys.push(key.clone());
        Ok(new)
    }
}
