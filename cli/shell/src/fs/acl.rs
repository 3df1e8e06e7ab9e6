//! `-getfacl`, `-setfacl`: the mode and the POSIX ACLs that a mount shows.

use ozone_client::acl::{ACCESS, Acl, DEFAULT, Tag};
use ozone_client::model::PosixAcl;
use ozone_client::ofs::{AclChange, AclSpec, FileStatus, acl_subject, rwx};
use ozone_common::terminal;

use super::attributes::apply_to_all;
use super::error::{FsError, Result};
use super::item::Item;
use super::options::CommandFormat;
use super::run::Run;

const GETFACL: CommandFormat = CommandFormat::new(&["R"], (1, 1));
const SETFACL: CommandFormat = CommandFormat::new(&["R", "b", "k", "m", "x", "-set"], (1, 2));
const STICKY: u32 = 0o1000;

pub(super) async fn getfacl(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = GETFACL.parse(words)?;
    let print = async |run: &mut Run<'_>, item: &Item| {
        run.lines(&describe(&terminal::line(&item.text), item.status()?))
            .await
    };
    apply_to_all(run, &args.arguments, args.has("R"), print).await
}

pub(super) async fn setfacl(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let mut args = SETFACL.parse(words)?;
    let paths = args.arguments.split_off(args.arguments.len() - 1);
    let (recursive, mut flags) = (args.has("R"), args.flags());
    flags.retain(|flag| *flag != "R");
    let change = match (flags.as_slice(), args.arguments.as_slice()) {
        (["b"], []) => Ok(AclChange::RemoveAll),
        (["k"], []) => Ok(AclChange::RemoveDefault),
        (["m"], [spec]) => AclSpec::parse(spec, true).await.map(AclChange::Modify),
        (["x"], [spec]) => AclSpec::parse(spec, false).await.map(AclChange::Remove),
        (["-set"], [spec]) => AclSpec::parse(spec, true).await.map(AclChange::Set),
        _ => {
            return Err(FsError::argument(
                "Expected -b or -k, or one of -m, -x and --set with <acl_spec>",
            ));
        }
    };
    let whole = change.map_err(FsError::argument)?;
    let for_files = whole.clone().without_defaults();
    let apply = async |_: &mut Run<'_>, item: &Item| {
        let (ofs, path) = item.in_cluster()?;
        let change = if recursive && !item.is_directory() {
            &for_files
        } else {
            &whole
        };
        ofs.change_acl(&path, change)
            .await
            .map_err(|error| item.failed(error))
    };
    apply_to_all(run, &paths, recursive, apply).await
}

fn describe(path: &str, status: &FileStatus) -> String {
    let FileStatus {
        owner, group, mode, ..
    } = status;
    let mut text = format!("# file: {path}\n# owner: {owner}\n# group: {group}\n");
    if mode & STICKY != 0 {
        text += if mode & 1 == 0 {
            "# flags: --T\n"
        } else {
            "# flags: --t\n"
        };
    }
    let stored = |name| status.row()?.acl(name);
    text += &lines("", &stored(ACCESS).unwrap_or_else(|| Acl::of_mode(*mode)));
    text.extend(stored(DEFAULT).map(|acl| lines("default:", &acl)));
    text
}

fn lines(scope: &str, acl: &Acl) -> String {
    let mask = acl.mode() >> 3 & 7;
    let line = |(tag, bits): (Tag, u32)| {
        let name = acl_subject(tag);
        let effective = match tag {
            Tag::User(_) | Tag::OwningGroup | Tag::Group(_) => bits & mask,
            Tag::Owner | Tag::Mask | Tag::Other => bits,
        };
        match effective == bits {
            true => format!("{scope}{name}:{}\n", rwx(bits)),
            false => format!(
                "{scope}{name}:{}\t#effective:{}\n",
                rwx(bits),
                rwx(effective)
            ),
        }
    };
    acl.entries().map(line).collect()
}
