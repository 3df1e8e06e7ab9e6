//! Data is on disks of the other class than its bucket asks for.

use ozone_model::DiskClass;

use super::size;
use crate::cluster::Observation;
use crate::doctor::Finding;
use crate::doctor::Severity::Notice;

pub(super) fn check(seen: &Observation) -> Vec<Finding> {
    let finding = |class: DiskClass| {
        let others = seen.disks().filter(|(_, disk)| disk.ssd != class.is_ssd());
        let spilled = others
            .map(|(_, disk)| disk.spilled)
            .fold(0, u64::saturating_add);
        // DISK is the default, so a cluster of SSDs needs no setting.
        let is_asked = class.is_ssd() || seen.disks().any(|(_, disk)| !disk.ssd && !disk.failed);
        let (other, prefix) = (
            DiskClass::from_ssd(!class.is_ssd()),
            if class.is_ssd() { "[SSD]" } else { "" },
        );
        (spilled > 0 && is_asked).then(|| {
            Finding::new(Notice, format!("{} of the class {class} are on {other}", size(spilled)))
                .about(class)
                .cause(match seen.disks().any(|(_, disk)| disk.ssd == class.is_ssd()) {
                    true => format!("the class {class} was full, too few hosts or zones have disks of that class, or the class of a disk was changed"),
                    false => format!("no disk has the class {class}"),
                })
                .effect("this data is as safe as before. It moves back automatically when disks of its class have room")
                .command(format!("ozone disk add '{prefix}DIR'   # on the hosts that `ozone status` shows without room"))
        })
    };
    DiskClass::ALL.into_iter().filter_map(finding).collect()
}
