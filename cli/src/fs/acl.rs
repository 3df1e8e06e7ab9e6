//! `-getfacl`: the mode and the POSIX ACLs that a mount shows.

use ozone_client::acl::{ACCESS, Acl, DEFAULT, Tag};
use ozone_client::model::PosixAcl;
use ozone_client::ofs::FileStatus;
use ozone_common::caller::{group_name, user_name};

use super::attributes::apply_to_all;
use super::display::permission;
use super::error::Result;
use super::item::Item;
use super::options::CommandFormat;
use super::run::Run;

const GETFACL: CommandFormat = CommandFormat::new(&["R"], (1, 1));
const STICKY: u32 = 0o1000;

pub(super) async fn getfacl(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = GETFACL.parse(words)?;
    let print = async |run: &mut Run<'_>, item: &Item| {
        run.line(&describe(&item.text, item.status()?)).await
    };
    apply_to_all(run, &args.arguments, args.has("R"), print).await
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
    let stored = |name| status.inode.as_ref()?.row.as_ref()?.acl(name);
    text += &lines("", &stored(ACCESS).unwrap_or_else(|| Acl::of_mode(*mode)));
    text.extend(stored(DEFAULT).map(|acl| lines("default:", &acl)));
    text
}

fn lines(scope: &str, acl: &Acl) -> String {
    let rwx = |bits| permission(bits).split_off(6);
    let mask = acl.mode() >> 3 & 7;
    let line = |(tag, bits): (Tag, u32)| {
        let (name, effective) = match tag {
            Tag::Owner => ("user:".to_owned(), bits),
            Tag::User(uid) => (format!("user:{}", user_name(uid)), bits & mask),
            Tag::OwningGroup => ("group:".to_owned(), bits & mask),
            Tag::Group(gid) => (format!("group:{}", group_name(gid)), bits & mask),
            Tag::Mask => ("mask:".to_owned(), bits),
            Tag::Other => ("other:".to_owned(), bits),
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
