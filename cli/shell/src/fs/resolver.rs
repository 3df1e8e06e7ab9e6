//! Resolves path arguments to filesystems and items, and expands globs.

use std::collections::HashMap;
use std::sync::Arc;

use ozone_client::Client;
use ozone_client::ofs::Ofs;
use ozone_config::Config;
use tokio::sync::Mutex;

use super::error::{FsError, Result};
use super::filesystem::{Cluster, FileSystem};
use super::glob::{Pattern, escape, expand_braces, is_pattern, unescape};
use super::item::Item;
use super::location::{Location, join, name_of, normalize, parent_of};
use crate::args::address::config_for;
use crate::error::CliError;
use crate::mount_path::{MountPath, Syntax};
use crate::shell::connect;

const OFS: &str = "ofs";
const O3FS: &str = "o3fs";
const FILE: &str = "file";

/// The filesystems of one command, each opened on first use.
pub(super) struct Resolver<'a> {
    config: &'a Config,
    default: Location,
    /// Whether the user has written `.`. For an omitted argument, it always stands for the home directory.
    has_dot: bool,
    open: Mutex<HashMap<String, Arc<FileSystem>>>,
    clients: Mutex<HashMap<String, Client>>,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(config: &'a Config, words: &[String]) -> Result<Self> {
        let default = config.get_str("fs.defaultFS").map_err(CliError::from)?;
        let mut default = Location::parse(default.trim_end_matches('/'));
        default.scheme.get_or_insert_with(|| OFS.to_owned());
        Ok(Self {
            config,
            default,
            has_dot: words.iter().any(|word| word == "."),
            open: Mutex::default(),
            clients: Mutex::default(),
        })
    }

    pub(super) fn config(&self) -> &Config {
        self.config
    }

    /// Closes all cluster clients.
    pub(super) async fn close(&self) {
        for client in self.clients.lock().await.values() {
            client.close().await;
        }
    }

    /// Returns the address of a path in a mount, or `None` for any other text.
    async fn address_of(&self, text: &str) -> Result<Option<String>> {
        let is_ofs = self.default.scheme.as_deref() == Some(OFS);
        if !is_ofs || text.starts_with("//") || (text == "." && !self.has_dot) {
            return Ok(None);
        }
        let Some(path) = MountPath::find(text, Syntax::Hadoop).await else {
            return Ok(None);
        };
        let system = Box::pin(self.system(&self.default)).await?;
        let FileSystem::Cluster(cluster) = &*system else {
            return Ok(None);
        };
        Ok(Some(path.resolve(cluster.ofs.client()).await?))
    }

    /// Applies [`Self::address_of`] to the names before the first pattern.
    async fn pattern_of(&self, text: &str) -> Result<Option<String>> {
        let literal = text.split_inclusive('/').take_while(|it| !is_pattern(it));
        let (head, tail) = text.split_at(literal.map(str::len).sum());
        if head.is_empty() || tail.is_empty() {
            let address = self.address_of(&unescape(head)).await?;
            return Ok(address.as_deref().map(escape));
        }
        let Some(dir) = self.address_of(&format!("{}.", unescape(head))).await? else {
            return Ok(None);
        };
        // The match could lie above the root of the mount.
        let climbs = |it: &String| unescape(it).split('/').any(|name| name == "..");
        if expand_braces(tail)?.iter().any(climbs) {
            return Err(FsError::path(text, "In a mount, put .. before the pattern"));
        }
        Ok(Some(format!(
            "{}/{tail}",
            escape(dir.trim_end_matches('/'))
        )))
    }

    /// Looks up a path without glob expansion.
    pub(super) async fn item(&self, text: &str) -> Result<Item> {
        let address = self.address_of(text).await?;
        let location = Location::parse(address.as_deref().unwrap_or(text));
        let system = self.system(&location).await?;
        let mut item = item_at(text.to_owned(), system, &location);
        item.refresh().await?;
        Ok(item)
    }

    /// Looks up a local path without glob expansion.
    pub(super) async fn local(&self, text: &str) -> Result<Item> {
        let mut location = Location::parse(text);
        if location.scheme.as_deref() != Some(FILE) {
            location.path = text.to_owned();
        }
        let mut item = item_at(text.to_owned(), Arc::new(FileSystem::Local), &location);
        item.refresh().await?;
        Ok(item)
    }

    /// Returns all matches of a glob. A literal path yields one item, even if it does not exist.
    pub(super) async fn expand(&self, text: &str) -> Result<Vec<Item>> {
        let pattern = self.pattern_of(text).await?;
        let text = pattern.as_deref().unwrap_or(text);
        let location = Location::parse(text);
        if is_pattern(&location.path) {
            return self.matches(&location).await;
        }
        let plain = unescape(text);
        let location = Location::parse(&plain);
        let system = self.system(&location).await?;
        let mut item = item_at(plain.clone(), system, &location);
        item.refresh().await?;
        if item.exists() {
            item.text = display_path(&item, &location);
        }
        Ok(vec![item])
    }

    /// Resolves a destination argument. A glob must have exactly one match.
    pub(super) async fn destination(&self, text: &str) -> Result<Item> {
        let mut items = self.expand(text).await?;
        match (items.pop(), items.is_empty()) {
            (None, _) => Err(FsError::missing(text)),
            (Some(only), true) => Ok(only),
            (Some(_), false) => Err(FsError::path(text, "Too many matches")),
        }
    }

    async fn matches(&self, location: &Location) -> Result<Vec<Item>> {
        let system = self.system(location).await?;
        let home = system.home();
        let mut found: Vec<Item> = Vec::new();
        for pattern in expand_braces(&location.path)? {
            let top = if pattern.starts_with('/') { "/" } else { &home };
            let mut level = vec![Item {
                text: String::new(),
                system: system.clone(),
                path: top.to_owned(),
                status: None,
            }];
            let names: Vec<_> = pattern.split('/').filter(|n| !n.is_empty()).collect();
            for (depth, name) in names.iter().enumerate() {
                level = step(level, name, depth + 1 == names.len()).await?;
            }
            found.append(&mut level);
        }
        found.sort_by(|a, b| a.path.cmp(&b.path));
        found.dedup_by(|a, b| a.path == b.path);
        for item in &mut found {
            item.text = display_path(item, location);
        }
        Ok(found)
    }

    /// Returns the filesystem of `location`, opening it if necessary.
    async fn system(&self, location: &Location) -> Result<Arc<FileSystem>> {
        let default = &self.default;
        let scheme = location.scheme.as_ref().or(default.scheme.as_ref());
        let scheme = scheme.map_or(OFS, String::as_str);
        let same = default.scheme.as_deref() == Some(scheme);
        let fallback = default.authority.as_ref().filter(|_| same);
        let authority = location.authority.as_ref().or(fallback);
        let authority = authority.map_or("", String::as_str);
        let uri = format!("{scheme}://{authority}");
        let mut open = self.open.lock().await;
        if let Some(system) = open.get(&uri) {
            return Ok(system.clone());
        }
        let system = match scheme {
            FILE => FileSystem::Local,
            OFS => self.cluster(uri.clone(), authority, None).await?,
            O3FS => {
                let (bucket, server) = bucket_of(authority)?;
                self.cluster(uri.clone(), server, Some(bucket)).await?
            }
            _ => {
                let text = format!("No FileSystem for scheme \"{scheme}\"");
                return Err(FsError::Other(text));
            }
        };
        let system = Arc::new(system);
        open.insert(uri, system.clone());
        Ok(system)
    }

    async fn cluster(
        &self,
        uri: String,
        server: &str,
        bucket: Option<Bucket>,
    ) -> Result<FileSystem> {
        let mut clients = self.clients.lock().await;
        let client = match clients.get(server) {
            Some(client) => client.clone(),
            None => {
                let client = connect(&config_for(server, self.config)?).await?;
                clients.insert(server.to_owned(), client.clone());
                client
            }
        };
        let shared = self.config.get_bool("ozone.om.enable.ofs.shared.tmp.dir");
        let ofs = Ofs::new(client, shared.map_err(CliError::from)?);
        Ok(FileSystem::Cluster(Box::new(Cluster { uri, bucket, ofs })))
    }
}

/// Volume name and bucket name.
type Bucket = (String, String);

/// Parses an `o3fs` authority: `bucket.volume[.server]`.
fn bucket_of(authority: &str) -> Result<(Bucket, &str)> {
    let mut parts = authority.splitn(3, '.');
    match (parts.next(), parts.next(), parts.next()) {
        (Some(bucket), Some(volume), server) if !bucket.is_empty() && !volume.is_empty() => {
            let bucket = (volume.to_owned(), bucket.to_owned());
            Ok((bucket, server.unwrap_or_default()))
        }
        _ => Err(FsError::Argument(
            "Ozone file system URL should be one of the following formats: \
             o3fs://bucket.volume/key OR o3fs://bucket.volume.om-host.example.com/key OR \
             o3fs://bucket.volume.om-host.example.com:5678/key"
                .to_owned(),
        )),
    }
}

fn item_at(text: String, system: Arc<FileSystem>, location: &Location) -> Item {
    let path = match location.is_absolute() {
        true => normalize(&location.path, ""),
        false => normalize(&location.path, &system.home()),
    };
    Item {
        text,
        system,
        path,
        status: None,
    }
}

/// Formats a path in the user's notation: with the same scheme and authority, and relative to the home directory if the
/// argument was relative.
fn display_path(item: &Item, location: &Location) -> String {
    if location.is_absolute() {
        return format!("{}{}", location.prefix(), item.path);
    }
    let home = item.system.home();
    match item.path.strip_prefix(&home) {
        Some("") => ".".to_owned(),
        Some(rest) if rest.starts_with('/') => rest[1..].to_owned(),
        _ => item.path.clone(),
    }
}

/// Matches one component of a glob in each directory of `level`.
async fn step(level: Vec<Item>, name: &str, last: bool) -> Result<Vec<Item>> {
    let mut next = Vec::new();
    for dir in level {
        if !is_pattern(name) {
            let path = match unescape(name).as_str() {
                "." => dir.path.clone(),
                ".." => parent_of(&dir.path).unwrap_or("/").to_owned(),
                name => join(&dir.path, name),
            };
            let mut item = Item { path, ..dir };
            if last {
                item.text = name_of(&item.path).to_owned();
                item.refresh().await?;
            }
            if item.exists() || !last {
                next.push(item);
            }
            continue;
        }
        let pattern = Pattern::parse(name)?;
        let mut entries = match dir.system.list(&dir.path).await {
            Ok(entries) => entries,
            // A missing directory or a file has no matching entries.
            Err(error) if error.matches_nothing() => continue,
            Err(error) => return Err(error.at(&dir.path)),
        };
        loop {
            let page = entries.next_page().await.map_err(|t| t.at(&dir.path))?;
            if page.is_empty() {
                break;
            }
            let fits = page
                .into_iter()
                .filter(|entry| pattern.matches(&entry.name) && (last || entry.is_directory()));
            next.extend(fits.map(|entry| dir.child(&entry.name.clone(), Some(entry))));
        }
    }
    Ok(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_o3fs_authority_is_bucket_volume_server() {
        let bucket = ("v".to_owned(), "b".to_owned());
        for (text, server) in [
            ("b.v", ""),
            ("b.v.om", "om"),
            ("b.v.127.0.0.1:9862", "127.0.0.1:9862"),
        ] {
            assert_eq!(bucket_of(text).unwrap(), (bucket.clone(), server));
        }
        assert!(bucket_of("b").is_err());
    }
}
