//! The disasters of the drill. Each follows its runbook, while the mount, the gateway and the datanodes keep running.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use ozone_tests::Daemon::{self, OmNode, Scm};
use ozone_tests::refused::assert_logged;
use ozone_tests::wait::wait_for;
use rand::seq::SliceRandom;
use tempfile::TempDir;

use super::{Drill, TIMEOUT};
use crate::disasters::{copy_dir, put_back};

#[derive(Debug, Clone, Copy)]
pub(super) enum Disaster {
    LoseMajority,
    SurvivorFirst,
    SurvivorLast,
    OldScm,
    OldOms,
    OldBoth,
    RebuildScm,
    RestoreScm,
    RestoreOm,
}

impl Disaster {
    pub(super) const ALL: [Self; 9] = [
        Self::LoseMajority,
        Self::SurvivorFirst,
        Self::SurvivorLast,
        Self::OldScm,
        Self::OldOms,
        Self::OldBoth,
        Self::RebuildScm,
        Self::RestoreScm,
        Self::RestoreOm,
    ];
}

fn succeed(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

impl Drill<'_> {
    pub(super) fn survive(&mut self, disaster: Disaster) {
        use Disaster::*;
        let mut oms = [1, 2, 3].map(OmNode);
        oms.shuffle(&mut self.rng);
        println!("{disaster:?}, {oms:?}");
        let copied = match disaster {
            SurvivorFirst | SurvivorLast => oms[1..].to_vec(),
            OldScm => vec![Scm],
            OldOms => oms.to_vec(),
            OldBoth => [&[Scm], &oms[..]].concat(),
            _ => Vec::new(),
        };
        let (writers, copies) = (self.writers, TempDir::new().unwrap());
        let copy_of = |server: Daemon| copies.path().join(format!("{server:?}"));
        let earlier = writers.while_paused(|| {
            self.fleet.daemons.assert_equal_oms();
            if matches!(disaster, RestoreOm | RestoreScm) {
                self.fleet.daemons.succeed(&["admin", "backup", "create"]);
            }
            self.kill(&copied);
            copied
                .iter()
                .for_each(|it| copy_dir(&self.dir(*it), &copy_of(*it)));
            self.start(&copied);
            writers.acknowledged()
        });
        self.await_writes();
        writers.while_paused(|| {
            self.fleet.daemons.assert_equal_oms();
            if !matches!(disaster, OldScm | RebuildScm | RestoreScm) {
                self.kill(&oms);
            }
            if matches!(disaster, OldScm | OldBoth | RebuildScm | RestoreScm) {
                self.kill(&[Scm]);
            }
            copied
                .iter()
                .for_each(|it| put_back(&copy_of(*it), &self.dir(*it)));
            self.follow_runbook(disaster, oms, &copied);
            if matches!(disaster, OldOms | OldBoth | RestoreOm) {
                writers.go_back_to(earlier);
            }
            if !matches!(disaster, SurvivorFirst) {
                self.await_suspension();
            }
            writers.await_mount();
        });
        self.await_writes();
        if !matches!(disaster, SurvivorFirst) {
            self.fleet.daemons.doctor().accept_losses();
        }
        self.expect_acknowledged();
        writers.while_paused(|| writers.verify_all());
    }

    /// The first of `oms` is the survivor.
    fn follow_runbook(&mut self, disaster: Disaster, oms: [Daemon; 3], copied: &[Daemon]) {
        let survivor = oms[0];
        match disaster {
            Disaster::LoseMajority => self.recover(oms),
            Disaster::SurvivorFirst => {
                self.fleet.daemons.spawn(survivor);
                wait_for(TIMEOUT, || self.fleet.daemons.health(survivor));
                copied.iter().for_each(|om| self.start(&[*om]));
            }
            Disaster::SurvivorLast => {
                self.start(copied);
                self.await_suspension();
                let daemons = &mut self.fleet.daemons;
                daemons.spawn(survivor);
                wait_for(TIMEOUT, || {
                    daemons
                        .ended(survivor)
                        .ok_or("the survivor runs".to_owned())
                });
                assert_logged(&daemons.log(survivor), &["is fenced"]);
                self.kill(copied);
                self.recover(oms);
            }
            Disaster::OldScm | Disaster::OldOms | Disaster::OldBoth => self.start(copied),
            Disaster::RebuildScm => {
                // The CA is kept, so that the clients can keep running.
                for lost in ["scm.db", "scm-ha", "scm/current"] {
                    fs::remove_dir_all(self.dir(Scm).join(lost)).unwrap();
                }
                let disks = self.fleet.disks.values().flatten();
                let mut dirs = disks.filter_map(|disk| disk.mountpoint());
                let data = dirs.find(|dir| dir.join("hdds/VERSION").exists()).unwrap();
                succeed(self.fleet.daemons.command(&["scm", "--rebuild"]).arg(data));
                self.start(&[Scm]);
            }
            Disaster::RestoreScm => {
                self.restore(Scm, "scm");
                self.start(&[Scm]);
            }
            Disaster::RestoreOm => {
                self.restore(survivor, "om");
                self.regrow(oms);
            }
        }
    }

    fn recover(&mut self, oms: [Daemon; 3]) {
        succeed(self.fleet.daemons.daemon_command(oms[0]).arg("--recover"));
        self.regrow(oms);
    }

    fn restore(&self, server: Daemon, service: &str) {
        fs::remove_dir_all(self.dir(server)).unwrap();
        let mut command = self
            .fleet
            .daemons
            .command(&["admin", "backup", "restore", service]);
        if let OmNode(n) = server {
            command.arg(self.last_manual_backup());
            command.arg(format!("--set=ozone.om.node.id=om{n}"));
        }
        succeed(command.arg(format!(
            "--set=ozone.metadata.dirs={}",
            self.dir(server).display()
        )));
    }

    /// Returns the id of the OMs' backup that matches the ledger. Deletions may have caused newer ones.
    fn last_manual_backup(&self) -> String {
        let daemons = &self.fleet.daemons;
        let from = format!("--from={}", daemons.dir().join("backups").display());
        let listed = daemons.succeed(&["admin", "backup", "list", "--json", &from]);
        let all: Vec<serde_json::Value> = serde_json::from_str(&listed).unwrap();
        let last = all
            .iter()
            .rfind(|it| it["service"] == "om" && it["reason"] == "manual");
        last.unwrap()["id"].as_str().unwrap().to_owned()
    }

    fn regrow(&mut self, [first, others @ ..]: [Daemon; 3]) {
        self.start(&[first]);
        for om in others {
            fs::remove_dir_all(self.dir(om)).unwrap();
            self.fleet.daemons.spawn_with(om, &["--bootstrap"]);
        }
        self.fleet.daemons.wait_for_voters(3);
    }

    /// The doctor must not say "healthy" before that.
    fn await_suspension(&self) {
        wait_for(TIMEOUT, || {
            let found = self.fleet.daemons.doctor().findings();
            assert!(
                found.iter().any(|it| it.severity != "notice"),
                "the doctor misses the disaster"
            );
            let is_suspended = found.iter().any(|it| it.rule == "deletion_suspended");
            is_suspended.then_some(()).ok_or(format!("{found:#?}"))
        });
    }

    fn dir(&self, server: Daemon) -> PathBuf {
        match server {
            OmNode(n) => self.fleet.daemons.om_dir(n),
            _ => self.fleet.daemons.property("ozone.metadata.dirs").into(),
        }
    }

    fn kill(&mut self, servers: &[Daemon]) {
        servers.iter().for_each(|it| self.fleet.daemons.kill9(*it));
    }

    fn start(&mut self, servers: &[Daemon]) {
        servers.iter().for_each(|it| self.fleet.daemons.spawn(*it));
        for server in servers {
            wait_for(TIMEOUT, || self.fleet.daemons.ready(*server));
        }
    }
}
