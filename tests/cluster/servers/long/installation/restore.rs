//! The runbook for the loss of all managers.

use super::*;

const THIRD_OM: &str = "om-10-9-0-3";
const DISKS: [&str; 2] = ["disk1", "disk2"];
const SETTINGS: &str =
    "--set ozone.backup.remote=/srv/backups --set ozone.backup.key.file=/srv/backup.key";
const ONE_COPY: &str =
    "--set ozone.server.default.replication=ONE --set ozone.scm.min.replication=ONE";

/// The managers 1 to 3 are lost, and the empty hosts 6 to 8 get their disks. The datanode 4 and the client 5 remain.
#[test]
#[ignore = "long: make soak"]
fn backups_and_data_disks_restore_the_cluster_on_empty_hosts() {
    let mut hosts = Hosts::new(8);
    hosts.run(
        1,
        "cd /srv; umask 077; mkdir backups; head -c 32 /dev/urandom | base64 >backup.key; chown ozone backup*",
    );
    for host in [2, 3, 6, 7, 8] {
        hosts.copy("backups", 1, host);
        hosts.copy("backup.key", 1, host);
    }
    let manager = |printed: &str, index| join(SERVER, printed, index);
    let printed = hosts.run(1, &format!("{} {SETTINGS}", page("The first host")));
    hosts.run(2, &manager(&printed, 0));
    hosts.run(3, &manager(&printed, 1));
    hosts.run(4, &join(SERVER, &printed, 2));
    hosts.run(5, &join("A client", &printed, 3));
    hosts.run(1, &page("First steps"));
    hosts.run(1, "ozone config set ozone.backup.keep=7");
    let each = |command: &str| {
        format!("cd /mnt/ozone/s3v/work; for n in $(seq 8); do {CONTENT} | {command}; done")
    };
    hosts.run(5, &each("dd of=old$n conv=fsync"));
    // The certificate in this backup of the OM ends with its root.
    let created = hosts.run(1, "ozone admin backup create");
    let third = created.lines().filter(|it| it.contains(THIRD_OM));
    let mut words = third.flat_map(str::split_whitespace);
    let old = words
        .find(|it| it.starts_with("om-") && !it.contains(THIRD_OM))
        .expect(&created);
    hosts.run(1, "ozone admin cert rotate");
    for host in 1..=3 {
        hosts.run(host, "ozone admin cert renew");
    }
    hosts.eventually(1, "ozone admin cert rotate --finish");
    hosts.eventually(3, "test $(ozone admin cert root | grep -c BEGIN) = 1");
    hosts.run(1, "ozone admin backup create");
    for host in 1..=3 {
        hosts.crash(host);
    }
    for (host, disk) in (1..=3).flat_map(|host| DISKS.map(|disk| (host, disk))) {
        hosts.copy(disk, host, host + 5);
    }

    let restore = commands_under("docs/operations/recovery.md", "All managers are lost");
    hosts.refuses(6, &page("The first host"), "--restore");
    hosts.refuses(6, &restore, "there is no backup");
    // These lack the key of the root.
    hosts.copy("backups", 3, 6);
    let (newest, restore) = (&restore, format!("{} --backup {old}", restore.trim()));
    hosts.refuses(6, &format!("{restore} --backup {old}"), "at most one");
    assert!(hosts.run(6, &format!("{restore} --dry-run")).contains(old));
    hosts.run(6, &restore);
    hosts.refuses(6, newest, "already in a cluster");
    let printed = hosts.run(6, &restore);
    let commands = [
        (7, manager(&printed, 0)),
        (8, manager(&printed, 1)),
        (4, format!("ozone host stop; {}", join(SERVER, &printed, 2))),
        (
            5,
            format!("umount -l /mnt/ozone; {}", join("A client", &printed, 3)),
        ),
    ];
    thread::scope(|scope| {
        for (host, command) in &commands {
            scope.spawn(|| hosts.run(*host, command));
        }
    });
    assert_three_managers(&hosts, 8);
    assert_eq!(
        hosts.run(8, "ozone getconf confKey ozone.backup.keep"),
        "7\n"
    );
    hosts.run(5, &each("cmp - old$n"));
    hosts.run(5, &each("dd of=new$n conv=fsync"));
    hosts.eventually(6, "ozone admin fsck --accept-losses");
    hosts.run(6, "ozone admin backup create");
    hosts.eventually(7, "ozone doctor; ozone admin fsck");

    wait_until_managers_are_known(&hosts, 5);
    hosts.crash(6);
    hosts.run(5, "umount /mnt/ozone; mount /mnt/ozone");
    hosts.run(5, &each("cmp - old$n; cmp old$n new$n"));

    // Host 6 has the keys of host 3.
    hosts.erase(6);
    hosts.boot(6);
    let command = join(SERVER, &hosts.run(7, "ozone host token manager"), 0);
    hosts.refuses(6, &command, "cannot read /srv/backup.key");
    hosts.copy("backups", 3, 6);
    hosts.copy("backup.key", 3, 6);
    hosts.run(6, &command);
    for host in 1..=3 {
        let address = Subnet::Private.address(host);
        hosts.run(7, &format!("ozone admin cert revoke --host {address}"));
    }
    hosts.run(5, "umount /mnt/ozone; mount /mnt/ozone");
    hosts.run(5, &each("dd of=last$n conv=fsync; cmp old$n last$n"));
    assert_three_managers(&hosts, 8);
}

#[test]
fn a_sole_manager_survives_the_loss_of_its_metadata_disk() {
    const FILE: &str = "/mnt/ozone/s3v/work/file";
    let count_copies = "find /srv/disk?/backups -path '*/manifests/*' | wc -l";
    let mut hosts = Hosts::new(3);
    let init = page("The first host");
    let printed = hosts.run(1, &format!("{} {ONE_COPY} --mount /mnt/ozone", init.trim()));
    let mut lines = printed
        .lines()
        .skip_while(|it| !it.contains("Keep its key"));
    let key = lines.nth(1).expect(&printed).trim();
    assert!(hosts.run(1, "ozone init").contains(key));
    hosts.run(1, &page("First steps"));
    hosts.run(1, &format!("{CONTENT} | dd of={FILE} conv=fsync"));
    hosts.run(1, "ozone admin backup create");
    hosts.run(1, "! grep -r 'PRIVATE KEY' /srv/disk1");
    hosts.crash(1);

    for disk in DISKS {
        hosts.copy(disk, 1, 2);
    }
    hosts.run(2, &format!("echo {key} >/srv/backup.key"));
    let restore = commands_under("docs/operations/backups.md", "A sole manager");
    let printed = hosts.run(2, &format!("{} --mount /mnt/ozone", restore.trim()));
    hosts.run(2, &format!("{CONTENT} | cmp - {FILE}"));
    hosts.eventually(2, "ozone admin fsck --accept-losses");

    hosts.run(2, "rm -r /srv/disk1/backups; ozone admin backup create");
    assert_ne!(hosts.run(2, count_copies), "0\n");
    hosts.run(3, &join(SERVER, &printed, 0));
    let deleted = format!("ozone admin backup create; test $({count_copies}) = 0");
    hosts.eventually(2, &deleted);
}

#[test]
fn a_sole_manager_copies_its_backups_to_an_added_disk_without_a_restart() {
    let hosts = Hosts::new(1);
    let printed = hosts.run(1, &format!("ozone init {ONE_COPY}"));
    assert!(!printed.contains("Keep its key"), "{printed}");
    let servers = "pgrep -f '^[^ ]*ozone (scm|om)$'";
    let running = hosts.run(1, servers);
    let listed = hosts.run(
        1,
        "mkdir -p /srv/added; ozone disk add --force /srv/added 2>/srv/errors >&2
         grep -A1 'Keep its key' /srv/errors | tail -n1 >/srv/key
         ozone admin backup create >&2
         ozone admin backup verify --from /srv/added/backups --set ozone.backup.key.file=/srv/key",
    );
    assert!(
        listed.contains("\nom-") && listed.contains("\nscm-"),
        "{listed}"
    );
    assert_eq!(hosts.run(1, servers), running);
}
