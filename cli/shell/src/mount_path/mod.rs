//! Turns a path in a mount into an address, for all commands.
//!
//! [`MountPath::find`] decides from the text and the mount table alone, so an address never waits for a mount.
//! [`MountPath::resolve`] refuses a path unless the address names the same object in the command's cluster.

pub(crate) mod home;
pub(crate) mod origin;
mod table;

use std::fmt::Display;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ozone_client::Client;
use ozone_client::objects::Page;
use ozone_client::wire::om::Status;
use ozone_common::names::validate_volume_name;
use ozone_disk::mount_table::Mounted;
use tokio::fs;

use self::origin::{MountOrigin, identity, object_id};
use self::table::{Table, device_name};
use crate::error::{CliError, Result};

const SNAPSHOTS: &str = ".snapshot";
/// The volume in which `ofs://` gives each user a bucket.
const TMP: &str = "tmp";

/// The kind of address that a command takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// `o3://`
    Shell,
    /// `ofs://`, where a relative path lies below `/user/NAME`.
    Hadoop,
}

/// An argument that has the form of a path in a mount.
pub struct MountPath<'a> {
    text: &'a str,
    syntax: Syntax,
    table: Table,
}

/// Returns the `/volume/bucket/key` of a path in a mount or of `o3:///…`. Any other text stays as it is.
pub async fn cluster_path(text: &str, client: &Client) -> Result<String> {
    if let Some(path) = text.strip_prefix("o3:///") {
        return Ok(format!("/{path}"));
    }
    match MountPath::find(text, Syntax::Shell).await {
        Some(path) => path.resolve(client).await,
        None => Ok(text.to_owned()),
    }
}

/// Adds a remedy to `error` if `text`, which may be meant as a relative path in a mount, was taken for an address of a missing volume.
pub(crate) fn with_path_hint(error: CliError, text: &str) -> CliError {
    let is_relative = !may_be_path(text) && !text.contains("://");
    match &error {
        CliError::Client(it) if is_relative && it.om_status() == Some(Status::VolumeNotFound) => {
            CliError::Failed(format!("{error}: for a path in a mount, give ./{text}"))
        }
        _ => error,
    }
}

impl<'a> MountPath<'a> {
    /// Returns `None` for an address.
    pub async fn find(text: &'a str, syntax: Syntax) -> Option<Self> {
        if !may_be_path(text) {
            return None;
        }
        let table = Table::read().await;
        // The kernel answers from memory.
        let here = std::env::current_dir().unwrap_or_default();
        is_path(text, syntax, &table, here).then_some(Self {
            text,
            syntax,
            table,
        })
    }

    /// Returns `/volume/bucket/key` in the cluster of `client`. The object need not exist.
    pub async fn resolve(&self, client: &Client) -> Result<String> {
        Box::pin(self.translate(client)).await
    }

    async fn translate(&self, client: &Client) -> Result<String> {
        if let Some(mount) = self.table.mount_of(Path::new(self.text)) {
            let point = mount.path.to_string_lossy();
            let point: Vec<&str> = names_of(&point).collect();
            // Both readings agree.
            if self.origin(mount, client).await?.root == point {
                return Ok(self.text.to_owned());
            }
            self.check_no_address(client, &point).await?;
        } else if self.syntax == Syntax::Hadoop {
            let home = ["user", client.caller().user.as_str()];
            self.check_no_address(client, &home).await?;
        }
        let path = locate(self.text).await.map_err(|it| self.refuse(it))?;
        let outside = || self.refuse("it is not in a mount of Ozone");
        let mount = self.table.mount_of(&path).ok_or_else(outside)?;
        let origin = self.origin(mount, client).await?;
        // The table also lists the mounts that a later one hides.
        let shown = fs::metadata(&mount.path).await;
        if device_name(shown.map_err(|it| self.refuse(it))?.dev()) != mount.device {
            return Err(outside());
        }
        if origin.identity != Some(identity(client, &origin.root).await?) {
            return Err(self.refuse("the root of its mount may have been renamed or replaced"));
        }
        let below = path.strip_prefix(&mount.path).ok().and_then(Path::to_str);
        let below = below.ok_or_else(|| self.refuse("it is not UTF-8"))?;
        let mut names = origin.root;
        names.extend(names_of(below).map(str::to_owned));
        if self.syntax == Syntax::Hadoop && names.first().is_some_and(|it| it == TMP) {
            return Err(self.refuse("ofs:// has other names for the volume tmp"));
        }
        self.lift_snapshot(client, &mut names).await?;
        // In an object store, `dir` and `dir/` are different keys.
        let is_directory =
            below.is_empty() || matches!(self.text.rsplit('/').next(), Some("" | "." | ".."));
        if is_directory && names.len() > 2 {
            names.push(String::new());
        }
        Ok(format!("/{}", names.join("/")))
    }

    fn refuse(&self, reason: impl Display) -> CliError {
        let scheme = match self.syntax {
            Syntax::Shell => "o3",
            Syntax::Hadoop => "ofs",
        };
        CliError::Argument(format!(
            "cannot use the path {}: {reason}: give an address, as in {scheme}:///VOLUME/BUCKET/KEY",
            self.text
        ))
    }

    /// Fails unless the mount shows the cluster of `client`.
    async fn origin(&self, mount: &Mounted, client: &Client) -> Result<MountOrigin> {
        let point = mount.path.display();
        if !mount.is_whole {
            return Err(self.refuse(format!("{point} is a bind mount of a part of a mount")));
        }
        let origin = MountOrigin::ask(mount).await.map_err(|error| {
            self.refuse(format!("the mount at {point} does not answer ({error})"))
        })?;
        if origin.cluster.is_none() || origin.cluster.as_deref() != client.cluster_id() {
            return Err(self.refuse(format!(
                "{point} is a mount of another cluster, which needs its own --conf"
            )));
        }
        Ok(origin)
    }

    /// Read as an address, the text begins with `names`. Fails if that volume or bucket exists.
    async fn check_no_address(&self, client: &Client, names: &[&str]) -> Result<()> {
        let is_tmp = self.syntax == Syntax::Hadoop && names.first() == Some(&TMP);
        let names = &names[..names.len().min(if is_tmp { 1 } else { 2 })];
        // Buckets have the same rules.
        if names
            .iter()
            .any(|it| validate_volume_name(it, false).is_err())
        {
            return Ok(());
        }
        // The certificate of a mount allows no InfoVolume. The reply for any bucket tells whether its volume exists.
        let (Some(volume), Some(bucket)) = (names.first(), names.last()) else {
            return Ok(());
        };
        let verb = match client.objects().bucket_properties(volume, bucket).await {
            Ok(_) => "has",
            Err(error) => match error.om_status() {
                Some(Status::BucketNotFound) if names.len() == 1 => "has",
                Some(Status::VolumeNotFound | Status::BucketNotFound) => return Ok(()),
                Some(Status::PermissionDenied) => "may have",
                _ => return Err(error.into()),
            },
        };
        Err(self.refuse(format!(
            "it is ambiguous, because it is in a mount and the cluster {verb} /{}",
            names.join("/")
        )))
    }

    /// Turns `dir/.snapshot/NAME` into `.snapshot/NAME/dir`: only a mount has `.snapshot` in each directory.
    async fn lift_snapshot(&self, client: &Client, names: &mut [String]) -> Result<()> {
        let [volume, bucket, key @ ..] = names else {
            return Ok(());
        };
        let (volume, bucket, objects) = (volume.as_str(), bucket.as_str(), client.objects());
        let places: Vec<usize> = (0..key.len()).filter(|at| key[*at] == SNAPSHOTS).collect();
        for at in places.into_iter().take_while(|at| *at > 0) {
            let (dir, entry) = (key[..at].join("/"), key[..=at].join("/"));
            // A stored entry of that name takes precedence.
            if object_id(client, volume, bucket, &entry).await?.is_some() {
                continue;
            }
            let is_tree = !objects.bucket_dir(volume, bucket).await?.is_object_store();
            let page = Page {
                prefix: format!("{entry}/"),
                limit: 1,
                ..Page::default()
            };
            if !is_tree && !objects.list_keys(volume, bucket, &page).await?.0.is_empty() {
                continue;
            }
            let Some(snapshot) = key.get(at + 1) else {
                return Err(self.refuse("it lacks the name of a snapshot"));
            };
            // The mount shows the past of a renamed directory, and the address that of its name.
            if is_tree {
                let past = format!("{SNAPSHOTS}/{snapshot}/{dir}");
                let past = object_id(client, volume, bucket, &past).await?;
                if past != object_id(client, volume, bucket, &dir).await? {
                    let reason = format!("no snapshot {snapshot} has this directory as {dir}");
                    return Err(self.refuse(reason));
                }
            }
            key[..at + 2].rotate_right(2);
            break;
        }
        Ok(())
    }
}

fn names_of(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|name| !matches!(*name, "" | "."))
}

fn may_be_path(text: &str) -> bool {
    text.starts_with('/') || is_dotted(text)
}

fn is_dotted(text: &str) -> bool {
    matches!(text.split('/').next(), Some("." | ".."))
}

/// Whether `text` is a local path for a command whose working directory is `here`.
fn is_path(text: &str, syntax: Syntax, table: &Table, mut here: PathBuf) -> bool {
    if !is_dotted(text) {
        // A mount at `/` would take every address.
        let mount = table.mount_of(Path::new(text));
        return mount.is_some_and(|it| it.path.parent().is_some());
    }
    for name in names_of(text) {
        if name == ".." {
            here.pop();
        } else {
            here.push(name);
        }
    }
    // No volume has the name `.` or `..`.
    syntax == Syntax::Shell || table.mount_of(&here).is_some()
}

/// Returns the canonical path, of which the end may be missing. Like `rm`, does not follow a link in the last name.
async fn locate(text: &str) -> io::Result<PathBuf> {
    let names: Vec<&str> = text.trim_end_matches('/').split('/').collect();
    let is_step = matches!(names.last().copied(), Some("." | ".."));
    for known in (1..names.len() + usize::from(is_step)).rev() {
        let dir = format!("{}/", names[..known].join("/"));
        let found = match fs::metadata(&dir).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound && names[known - 1] != ".." => {
                continue;
            }
            found => found?,
        };
        let mut path = fs::canonicalize(&dir).await?;
        // After a rename on another host, the kernel still reports the old name of the working directory.
        let named = fs::metadata(&path).await?;
        if (named.dev(), named.ino()) != (found.dev(), found.ino()) {
            return Err(io::Error::other("its directory has been renamed"));
        }
        path.extend(names[known..].iter().copied().flat_map(names_of));
        return Ok(path);
    }
    Err(io::ErrorKind::NotFound.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mount_point_or_a_dot_makes_a_path() {
        let table = Table::parse(
            b"1 0 8:1 / / rw - ext4 /dev/sda rw\n\
             2 1 0:7 / /mnt/a\\040b rw - autofs systemd rw\n\
             3 2 0:8 / /mnt/a\\040b rw shared:1 - fuse.ozone om rw,user_id=7,group_id=7\n\
             4 3 0:9 / /mnt/a\\040b/ssh rw - fuse.sshfs host rw,user_id=7",
        );
        for (text, here, expected) in [
            ("/mnt/a b", "/", [true, true]),
            ("/mnt/a b/vol", "/", [true, true]),
            ("../a b/vol", "/mnt/other", [true, true]),
            ("./file", "/home", [true, false]),
            ("/mnt/a bc", "/", [false, false]),
            ("/mnt/a b/ssh/file", "/", [false, false]),
            ("/vol/bucket/../../mnt/a b", "/", [false, false]),
            ("vol/bucket", "/mnt/a b", [false, false]),
            ("o3:///mnt/a b", "/mnt/a b", [false, false]),
        ] {
            let check = |syntax| is_path(text, syntax, &table, here.into());
            assert_eq!(
                [Syntax::Shell, Syntax::Hadoop].map(check),
                expected,
                "{text}"
            );
        }
    }

    #[tokio::test]
    async fn links_are_followed_except_in_the_last_name() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().canonicalize().unwrap();
        std::fs::create_dir_all(top.join("a/b")).unwrap();
        std::os::unix::fs::symlink("a/b", top.join("link")).unwrap();
        for (text, expected) in [
            ("link", Some("link")),
            ("link/", Some("link")),
            ("link/.", Some("a/b")),
            ("link/../x", Some("a/x")),
            ("link/new/./file", Some("a/b/new/file")),
            ("missing/../a", None),
        ] {
            let found = locate(&format!("{}/{text}", top.display())).await;
            assert_eq!(found.ok(), expected.map(|it| top.join(it)), "{text}");
        }
    }
}
