//! Mount points and bind mounts. The only removal here is `rmdir`, which fails on a mount point and on any content.

use std::ffi::CString;
use std::fs::DirBuilder;
use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use ozone_disk::mount_table::{self, Mounted};

use crate::error::{CsiError, Result, required};

/// A line of the mount table.
pub(super) struct Entry {
    pub(super) mount: Mounted,
    pub(super) is_read_only: bool,
}

/// The mount table at one moment.
pub(super) struct Table(Vec<Entry>);

impl Table {
    pub(super) async fn read() -> Result<Self> {
        let file = Path::new(mount_table::FILE);
        blocking("read", file, |file| Ok(Self::parse(&std::fs::read(file)?))).await
    }

    fn parse(text: &[u8]) -> Self {
        let entry = |line: &[u8]| {
            Some(Entry {
                mount: mount_table::parse_table(line).pop()?,
                is_read_only: line.split(|b| *b == b' ').nth(5)?.starts_with(b"ro"),
            })
        };
        Self(text.split(|b| *b == b'\n').filter_map(entry).collect())
    }

    /// Returns the topmost mount at `path`.
    pub(super) fn at(&self, path: &Path) -> Option<&Entry> {
        self.0.iter().rfind(|it| it.mount.path == path)
    }

    /// Whether `path` has a mount of a bucket. Fails if it has another filesystem.
    pub(super) fn has_bucket_at(&self, path: &Path) -> Result<bool> {
        match self.at(path) {
            Some(other) if !other.mount.is_ozone() => Err(CsiError::Refused(format!(
                "{} has a mount of the type {}: unmount it",
                path.display(),
                other.mount.kind
            ))),
            found => Ok(found.is_some()),
        }
    }

    /// Returns all mount points of the filesystem at `path`.
    pub(super) fn aliases(&self, path: &Path) -> Vec<&Path> {
        let device = self.at(path).map(|it| &it.mount.device);
        let same = self.0.iter().filter(|it| Some(&it.mount.device) == device);
        same.map(|it| it.mount.path.as_path()).collect()
    }

    /// Returns a bind mount of `staging`. A mount point with the same last two names is none: it is `staging` itself,
    /// seen through a bind mount of the kubelet's directory.
    pub(super) fn bind_of(&self, staging: &Path) -> Option<&Path> {
        let is_bind = |it: &&Path| it.iter().rev().take(2).ne(staging.iter().rev().take(2));
        self.aliases(staging).into_iter().find(is_bind)
    }
}

/// Runs a system call, such as "mount", on `path` outside of the async threads.
pub(super) async fn blocking<T: Send + 'static>(
    action: &str,
    path: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let owned = path.to_owned();
    let joined = tokio::task::spawn_blocking(move || work(&owned)).await;
    let outcome = joined.unwrap_or_else(|error| Err(io::Error::other(error)));
    outcome.map_err(|error| CsiError::system(action, path, error))
}

/// Takes the error `kind` for a success.
pub(super) fn allowing(kind: ErrorKind, outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == kind => Ok(()),
        outcome => outcome,
    }
}

/// Returns a path of a request as the mount table has it. Does not touch its last name.
pub(super) async fn mount_point(field: &str, text: &str) -> Result<PathBuf> {
    let path = Path::new(required(field, text)?);
    let (true, Some(parent), Some(name)) = (path.is_absolute(), path.parent(), path.file_name())
    else {
        return Err(CsiError::Invalid(format!(
            "{field} must be the absolute path of a directory, not {text:?}"
        )));
    };
    let resolved = tokio::fs::canonicalize(parent).await;
    match resolved {
        Ok(parent) => Ok(parent.join(name)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(path.to_owned()),
        Err(error) => Err(CsiError::system("resolve", parent, error)),
    }
}

/// A mount would follow a symbolic link, to a place where no later call finds it.
pub(super) fn create_dir(path: &Path) -> io::Result<()> {
    if path.is_symlink() {
        return Err(io::Error::new(
            ErrorKind::NotADirectory,
            "it is a symbolic link: remove it",
        ));
    }
    let created = DirBuilder::new().mode(0o750).create(path);
    allowing(ErrorKind::AlreadyExists, created)
}

/// Creates `target`, and shows the mount `source` there.
///
/// That mount may end at any time. The pod would then get the directory beneath it, and write to the node's disk.
pub(super) async fn bind(source: &Path, target: &Path, is_read_only: bool) -> Result<()> {
    let source = source.to_owned();
    blocking("mount", target, move |target| {
        create_dir(target)?;
        if is_read_only {
            return bind_read_only(&source, target);
        }
        let none = None::<&str>;
        mount(Some(&source), target, none, MsFlags::MS_BIND, none).map_err(io::Error::from)
    })
    .await?;
    let table = Table::read().await?;
    if table.at(target).is_some_and(|it| it.mount.is_ozone()) {
        return Ok(());
    }
    blocking("unmount", target, unmount_topmost).await?;
    Err(CsiError::Unavailable(format!(
        "the mount for {} has ended: the log of the node plugin has the reason",
        target.display()
    )))
}

fn unmount_topmost(path: &Path) -> io::Result<()> {
    Ok(umount2(path, MntFlags::UMOUNT_NOFOLLOW)?)
}

/// The bind mount is read-only before it is attached. A later remount would not propagate from the plugin's container to
/// the node.
#[allow(unsafe_code)]
fn bind_read_only(source: &Path, target: &Path) -> io::Result<()> {
    let source = CString::new(source.as_os_str().as_bytes())?;
    let target = CString::new(target.as_os_str().as_bytes())?;
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;
    // SAFETY: the path is a C string that outlives the call.
    let opened =
        unsafe { libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, source.as_ptr(), flags) };
    let descriptor = Errno::result(opened)? as i32;
    // SAFETY: the call has returned a new descriptor, which has no other owner.
    let tree = unsafe { OwnedFd::from_raw_fd(descriptor) };
    // The first of the four fields of `struct mount_attr` has the flags to set.
    let attributes: [u64; 4] = [libc::MOUNT_ATTR_RDONLY, 0, 0, 0];
    // SAFETY: the path is a C string, and the kernel reads only the stated size of `attributes`.
    let restricted = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            attributes.as_ptr(),
            size_of_val(&attributes),
        )
    };
    Errno::result(restricted)?;
    // SAFETY: both paths are C strings that outlive the call.
    let attached = unsafe {
        libc::syscall(
            libc::SYS_move_mount,
            tree.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_FDCWD,
            target.as_ptr(),
            libc::MOVE_MOUNT_F_EMPTY_PATH,
        )
    };
    Errno::result(attached)?;
    Ok(())
}

/// Unmounts the buckets at `path`, and returns whether it had any. Fails while a program uses one.
async fn unmount(path: &Path) -> Result<bool> {
    let mut had_any = false;
    while Table::read().await?.has_bucket_at(path)? {
        blocking("unmount", path, unmount_topmost).await?;
        had_any = true;
    }
    Ok(had_any)
}

/// Reverses [`bind`].
pub(super) async fn unbind(target: &Path) -> Result<()> {
    unmount(target).await?;
    blocking("remove", target, |path| {
        allowing(ErrorKind::NotFound, std::fs::remove_dir(path))
    })
    .await
}

/// Unmounts a staged volume. A container that has started with a private copy of the node's mounts would keep its
/// connection alive. The removal of the directory detaches those copies.
pub(super) async fn release(staging: &Path) -> Result<()> {
    if !unmount(staging).await? {
        return Ok(());
    }
    blocking("replace", staging, |path| {
        std::fs::remove_dir(path)?;
        create_dir(path)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_symbolic_link_is_no_mount_point() {
        create_dir(Path::new("/proc")).unwrap();
        create_dir(Path::new("/proc/self")).unwrap_err();
    }

    #[tokio::test]
    async fn an_unusable_path_is_no_internal_error() {
        for path in ["/proc/self", "/proc/missing/dir", "/dev/null/dir"] {
            let error = blocking("create", path.as_ref(), create_dir)
                .await
                .unwrap_err();
            assert_eq!(error.code(), tonic::Code::FailedPrecondition, "{error}");
        }
    }

    #[test]
    fn a_second_view_of_the_staging_path_is_no_bind_mount() {
        let staged = "30 1 0:9 / /kubelet/a/stage rw - fuse.ozone om rw\n\
                      31 1 0:9 / /data/kubelet/a/stage rw - fuse.ozone om rw\n\
                      32 1 0:8 / /kubelet/b/pod rw - fuse.ozone om rw\n";
        let staging = Path::new("/kubelet/a/stage");
        assert_eq!(Table::parse(staged.as_bytes()).bind_of(staging), None);
        let published = format!("{staged}33 1 0:9 / /kubelet/a/pod ro,nodev - fuse.ozone om rw\n");
        let table = Table::parse(published.as_bytes());
        let bind = table.bind_of(staging).unwrap();
        assert_eq!(bind, Path::new("/kubelet/a/pod"));
        assert!(table.at(bind).unwrap().is_read_only);
        assert!(!table.at(staging).unwrap().is_read_only);
    }
}
