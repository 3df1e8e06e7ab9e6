//! `-put`, `-get`, `-cp`, `-moveFromLocal`, `-mv`.
//!
//! A file appears in the cluster atomically once it is complete. No temporary name is needed, so Hadoop's `-d` (direct
//! write) has no effect.

use ozone_client::model::CopyLimit;
use ozone_client::ofs::Times;
use ozone_client::proto::SourceMode;

use super::error::{BackendError, FsError, Result};
use super::filesystem::Source;
use super::identity::Identity;
use super::item::Item;
use super::local;
use super::options::{ANY, CommandFormat};
use super::run::{Run, Step, Walk};

const PUT: CommandFormat = CommandFormat {
    flags: &["f", "p", "l", "d"],
    values: &["t", "q"],
    arguments: (1, ANY),
};
const GET: CommandFormat = CommandFormat {
    flags: &["f", "p", "crc", "ignoreCrc"],
    values: &["t", "q"],
    arguments: (1, ANY),
};
const CP: CommandFormat = CommandFormat {
    flags: &["f", "p", "d"],
    values: &["t", "q"],
    arguments: (2, ANY),
};
const MV: CommandFormat = CommandFormat::new(&[], (2, ANY));

/// The destination and options of a copy or move.
struct Copy {
    to: Item,
    overwrite: bool,
    /// Preserve times, ownership and mode.
    preserve: bool,
    /// Remove each source after copying it, and refuse to merge into existing directories.
    moving: bool,
}

/// Uploads local files.
pub(super) async fn put(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    from_local(run, words, false).await
}

/// Uploads local files, then deletes them. For a symlink, uploads the target and deletes only the link.
pub(super) async fn move_from_local(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    from_local(run, words, true).await
}

async fn from_local(run: &mut Run<'_>, words: Vec<String>, moving: bool) -> Result<()> {
    let mut args = PUT.parse(words)?;
    let to = pop_destination(&mut args.arguments);
    let copy = Copy {
        to: run.resolver.destination(&to).await?,
        overwrite: args.has("f"),
        preserve: args.has("p"),
        moving,
    };
    if let [only] = args.arguments.as_slice()
        && only == "-"
        && !moving
    {
        let target = copy.target_of("-");
        let source: Source = Box::pin(tokio::io::stdin());
        return copy.write((source, None), &target).await;
    }
    let mut items = Vec::new();
    for text in &args.arguments {
        items.push(run.resolver.local(text).await?);
    }
    copy.all(run, items).await
}

/// Downloads files.
pub(super) async fn get(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let mut args = GET.parse(words)?;
    let to = pop_destination(&mut args.arguments);
    let copy = Copy {
        to: run.resolver.local(&to).await?,
        overwrite: args.has("f"),
        preserve: args.has("p"),
        moving: false,
    };
    let items = run.expand(&args.arguments).await?;
    copy.all(run, items).await
}

/// Not implemented, as in Hadoop.
pub(super) fn move_to_local() -> Result<()> {
    let text = "Option '-moveToLocal' is not implemented yet.";
    Err(FsError::Other(text.to_owned()))
}

pub(super) async fn cp(run: &mut Run<'_>, mut words: Vec<String>) -> Result<()> {
    let preserve = take_preserve_option(&mut words);
    let mut args = CP.parse(words)?;
    let to = pop_destination(&mut args.arguments);
    let copy = Copy {
        to: run.resolver.destination(&to).await?,
        overwrite: args.has("f"),
        preserve: preserve || args.has("p"),
        moving: false,
    };
    let items = run.expand(&args.arguments).await?;
    copy.all(run, items).await
}

/// Renames files and directories within one filesystem.
pub(super) async fn mv(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let mut args = MV.parse(words)?;
    let to = pop_destination(&mut args.arguments);
    let copy = Copy {
        to: run.resolver.destination(&to).await?,
        overwrite: false,
        preserve: false,
        moving: true,
    };
    let items = run.expand(&args.arguments).await?;
    copy.check(items.len()).await?;
    for item in items {
        if let Err(error) = copy.rename(&item).await {
            run.report_error(error).await?;
        }
    }
    Ok(())
}

/// Pops the destination argument. With only one argument, the destination is the working directory.
fn pop_destination(arguments: &mut Vec<String>) -> String {
    match arguments.len() {
        0 | 1 => ".".to_owned(),
        _ => arguments.pop().unwrap_or_default(),
    }
}

/// Removes a `-p` option with an attribute list, such as `-ptopax`. Returns whether there was one.
fn take_preserve_option(words: &mut Vec<String>) -> bool {
    let is_preserve = |word: &String| {
        let attributes = word.strip_prefix("-p");
        attributes.is_some_and(|attributes| {
            !attributes.is_empty() && attributes.chars().all(|c| "topax".contains(c))
        })
    };
    let options = words.iter().take_while(|word| word.starts_with('-'));
    let Some(at) = options.clone().position(is_preserve) else {
        return false;
    };
    words.remove(at);
    true
}

impl Copy {
    /// Checks that the destination can receive `count` sources.
    async fn check(&self, count: usize) -> Result<()> {
        let to = &self.to;
        if count > 1 {
            to.status()?;
            return to.check_directory();
        }
        match to.exists() {
            true if !to.is_directory() && !self.overwrite => Err(FsError::exists(&to.text)),
            false if !to.parent_exists().await? => Err(to.missing_with_uri()),
            _ => Ok(()),
        }
    }

    async fn all(&self, run: &mut Run<'_>, items: Vec<Item>) -> Result<()> {
        self.check(items.len()).await?;
        for item in items {
            let done = match item.exists() {
                true => self.copy_item(run, item).await,
                false => Err(item.missing()),
            };
            if let Err(error) = done {
                run.report_error(error).await?;
            }
        }
        Ok(())
    }

    /// Returns the destination of a source called `name`.
    fn target_of(&self, name: &str) -> Item {
        match self.to.is_directory() || self.to.looks_like_directory() {
            true => self.to.child(name, None),
            false => self.to.clone(),
        }
    }

    async fn copy_item(&self, run: &mut Run<'_>, from: Item) -> Result<()> {
        let mut target = self.target_of(from.name());
        if !from.is_directory() {
            // The removal of the source would remove its copy.
            if self.moving && self.overwrite {
                target.refresh().await?;
                check_not_aliased(&from, &target).await?;
            }
            return self.file(&from, &target, &from.path).await;
        }
        check_not_nested(&from, &target)?;
        check_not_aliased(&from, &target).await?;
        let top = self.directory(target).await?;
        let copy = Identity::of(&top).await;
        let mut walk = Walk::default();
        let mut targets = vec![top.clone()];
        let root = from.path.clone();
        walk.enter(from).await?;
        loop {
            debug_assert_eq!(
                targets.len(),
                walk.depth(),
                "each open source directory has one target"
            );
            let step = match walk.next().await {
                Ok(None) => return Ok(()),
                Ok(Some(step)) => step,
                Err(error) => {
                    targets.pop();
                    run.report_error(error).await?;
                    continue;
                }
            };
            // A link or a mount point in the source can lead to the copy.
            if let (Step::Entry(item), Some(copy)) = (&step, &copy)
                && item.is_directory()
                && copy.matches(item).await
            {
                run.report_error(into_itself(&root, &top.text)).await?;
                continue;
            }
            if let Err(error) = self.step(step, &root, &mut walk, &mut targets).await {
                run.report_error(error).await?;
            }
        }
    }

    async fn step(
        &self,
        step: Step,
        root: &str,
        walk: &mut Walk,
        targets: &mut Vec<Item>,
    ) -> Result<()> {
        match step {
            Step::Entry(item) => {
                let Some(dir) = targets.last() else {
                    return Ok(());
                };
                let target = dir.child(item.name(), None);
                if !item.is_directory() {
                    return self.file(&item, &target, root).await;
                }
                let target = self.directory(target).await?;
                walk.enter(item).await?;
                targets.push(target);
                Ok(())
            }
            Step::Leave(dir) => match targets.pop() {
                Some(target) => self.finish(&dir, &target, root).await,
                None => Ok(()),
            },
        }
    }

    /// Creates the target directory if it is missing, and returns it.
    async fn directory(&self, mut target: Item) -> Result<Item> {
        target.refresh().await?;
        if target.exists() {
            target.check_directory()?;
            return match self.moving {
                true => Err(FsError::exists(&target.text)),
                false => Ok(target),
            };
        }
        let created = target.system.mkdirs(&target.path).await;
        created.map_err(|error| error.at(&target.text))?;
        Ok(target)
    }

    async fn file(&self, from: &Item, target: &Item, root: &str) -> Result<()> {
        let source = from.system.read(&from.path, 0).await;
        let source = source.map_err(|error| error.at(&from.text))?;
        let origin = (&*from.system, from.path.as_str());
        let shared = target.system.share(&target.path, origin, self.overwrite);
        if !shared.await.map_err(|error| write_error(error, target))? {
            let source_mode = from.status()?.row().map(SourceMode::of);
            self.write((source, source_mode), target).await?;
        }
        self.finish(from, target, root).await
    }

    async fn write(&self, source: (Source, Option<SourceMode>), target: &Item) -> Result<()> {
        let system = &target.system;
        let written = system
            .write_copy(&target.path, source, self.overwrite)
            .await;
        written.map_err(|error| write_error(error, target))
    }

    /// Completes a copy: preserves the attributes and removes the source, if requested. `root` is the path of the source
    /// argument that contains `from`.
    async fn finish(&self, from: &Item, target: &Item, root: &str) -> Result<()> {
        if self.preserve {
            self.preserve_attributes(from, target).await?;
        }
        if !self.moving {
            return Ok(());
        }
        // Only local sources are moved by copying. A symlink's target is not part of the tree being moved.
        let linked = local::is_behind_symlink(&from.path, root).await;
        if linked.map_err(|error| BackendError::from(error).at(&from.text))? {
            return Ok(());
        }
        let removed = from.system.delete(&from.path, false).await;
        removed.map_err(|error| error.at(&from.text))
    }

    async fn preserve_attributes(&self, from: &Item, target: &Item) -> Result<()> {
        let (status, system, path) = (from.status()?, &target.system, &target.path);
        let times = Times {
            modified_ms: Some(status.modified_ms),
            accessed_ms: Some(status.accessed_ms),
        };
        let (owner, group) = (status.owner.clone(), status.group.clone());
        let failed = |error: BackendError| error.at(&target.text);
        let owned = system.set_owner(path, Some(owner), Some(group)).await;
        owned.map_err(failed)?;
        let set = system.set_permission(path, status.mode).await;
        set.map_err(failed)?;
        system.set_times(path, times).await.map_err(failed)
    }

    async fn rename(&self, from: &Item) -> Result<()> {
        from.status()?;
        let mut target = self.target_of(from.name());
        check_not_nested(from, &target)?;
        if !from.same_system(&target) {
            let reason = "Does not match target filesystem";
            return Err(FsError::path(&from.text, reason));
        }
        target.refresh().await?;
        if target.exists() {
            return Err(FsError::exists(&target.text));
        }
        let renamed = from.system.rename(&from.path, &target.path).await;
        renamed.map_err(|error| error.at(&from.text))
    }
}

fn write_error(error: BackendError, target: &Item) -> FsError {
    // A file never replaces a directory, even with `-f`.
    if error.is_already_exists() {
        FsError::exists(&target.text)
    } else {
        error.at(&target.text)
    }
}

/// Like [`check_not_nested`], for names that differ, such as an address and a path in a mount.
pub(super) async fn check_not_aliased(from: &Item, target: &Item) -> Result<()> {
    let Some(source) = Identity::of(from).await else {
        return Ok(());
    };
    if source.matches(target).await {
        let text = format!("`{}' to `{}': are identical", from.text, target.full());
        return Err(FsError::Other(text));
    }
    if from.is_directory() && source.is_above(target).await {
        return Err(into_itself(&from.text, &target.text));
    }
    Ok(())
}

fn into_itself(from: &str, to: &str) -> FsError {
    FsError::Other(format!("`{from}' to `{to}': is a subdirectory of itself"))
}

/// Rejects copying or moving a directory into itself.
fn check_not_nested(from: &Item, target: &Item) -> Result<()> {
    if !from.is_directory() || !from.same_system(target) {
        return Ok(());
    }
    let reason = if from.path == target.path {
        "are identical"
    } else if target.path.starts_with(&format!("{}/", from.path)) {
        "is a subdirectory of itself"
    } else {
        return Ok(());
    };
    let display_path = match reason {
        "are identical" => target.full(),
        _ => target.text.clone(),
    };
    Err(FsError::Other(format!(
        "`{}' to `{display_path}': {reason}",
        from.text
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_preserve_option_accepts_an_attribute_list() {
        let taken = |line: &str| {
            let mut words = line.split(' ').map(str::to_owned).collect();
            (take_preserve_option(&mut words), words.join(" "))
        };
        assert_eq!(taken("-f -ptopa a b"), (true, "-f a b".to_owned()));
        assert_eq!(taken("-p a b"), (false, "-p a b".to_owned()));
        assert_eq!(taken("a -ptop"), (false, "a -ptop".to_owned()));
    }
}
