//! `-getfattr`, `-setfattr`: the extended attributes that a mount shows.

use ozone_client::ofs::{XAttrEncoding, XAttrFlags};

use super::attributes::apply_to_all;
use super::error::{FsError, Result};
use super::item::Item;
use super::options::CommandFormat;
use super::run::Run;

const GETFATTR: CommandFormat = CommandFormat {
    flags: &["R", "d"],
    values: &["n", "e"],
    arguments: (1, 1),
};
const SETFATTR: CommandFormat = CommandFormat {
    flags: &[],
    values: &["n", "v", "x"],
    arguments: (1, 1),
};

pub(super) async fn getfattr(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = GETFATTR.parse(words)?;
    let encoding = XAttrEncoding::named(args.value("e")).map_err(FsError::argument)?;
    let name = args.value("n");
    if name.is_some() == args.has("d") {
        return Err(FsError::argument("Expected either '-n name' or '-d'"));
    }
    let print = async |run: &mut Run<'_>, item: &Item| {
        item.in_cluster()?;
        let found = item.status()?.xattrs(name.as_slice());
        let mut lines = vec![format!("# file: {}", item.text)];
        for (name, value) in found.map_err(|error| item.failed(error))? {
            lines.push(if value.is_empty() {
                name
            } else {
                format!("{name}={}", encoding.encode(&value))
            });
        }
        for line in &lines {
            run.line(line).await?;
        }
        Ok(())
    };
    apply_to_all(run, &args.arguments, args.has("R"), print).await
}

pub(super) async fn setfattr(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = SETFATTR.parse(words)?;
    let (name, value) = match (args.value("n"), args.value("v"), args.value("x")) {
        (Some(name), value, None) => (name, Some(value.unwrap_or_default())),
        (None, None, Some(name)) => (name, None),
        _ => {
            return Err(FsError::argument(
                "Expected either '-n name [-v value]' or '-x name'",
            ));
        }
    };
    let value = value
        .map(XAttrEncoding::decode)
        .transpose()
        .map_err(FsError::argument)?;
    let flags = XAttrFlags {
        create: true,
        replace: true,
    };
    let apply = async |_: &mut Run<'_>, item: &Item| {
        let (ofs, path) = item.in_cluster()?;
        let changed = match value.clone() {
            Some(value) => ofs.set_xattr(&path, name, value, flags).await,
            None => ofs.remove_xattr(&path, name).await,
        };
        changed.map_err(|error| item.failed(error))
    };
    apply_to_all(run, &args.arguments, false, apply).await
}
