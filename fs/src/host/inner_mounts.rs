//! Detection of filesystems that are mounted inside this one. The kernel detaches them, in every mount namespace, when
//! it drops a directory entry above them.

use std::collections::HashSet;
use std::fs;

/// Whether a mount namespace that is visible in `/proc` has a mount inside the filesystem `device` (`major:minor`).
/// True if `/proc` cannot be listed, or may lack a user of the mount. Blocks.
pub(crate) fn exist(device: &str) -> bool {
    if !crate::host::processes::are_all_visible() {
        return true;
    }
    let Ok(entries) = fs::read_dir("/proc") else {
        return true;
    };
    let is_process = |entry: &fs::DirEntry| {
        entry
            .file_name()
            .as_encoded_bytes()
            .iter()
            .all(u8::is_ascii_digit)
    };
    let mut seen = HashSet::new();
    entries.flatten().filter(is_process).any(|process| {
        // A table lists only the mounts below the root of its process.
        let view = ["ns/mnt", "root"].map(|link| fs::read_link(process.path().join(link)).ok());
        if seen.contains(&view) {
            return false;
        }
        let Ok(table) = fs::read(process.path().join("mountinfo")) else {
            return false;
        };
        if view.iter().all(Option::is_some) {
            seen.insert(view);
        }
        listed(&String::from_utf8_lossy(&table), device)
    })
}

/// A line of the table begins with the mount's id, its parent's id and its device (`proc_pid_mountinfo(5)`).
fn listed(table: &str, device: &str) -> bool {
    let mounts = table.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        Some((fields.next()?, fields.next()?, fields.next()?))
    });
    let ours = mounts.clone().filter(|(_, _, other)| *other == device);
    let ours: HashSet<_> = ours.map(|(id, _, _)| id).collect();
    mounts
        .into_iter()
        .any(|(_, parent, _)| ours.contains(parent))
}
