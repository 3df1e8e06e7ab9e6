//! Rows of the data path, on a mount and through S3.

use std::fs::{self, File};
use std::time::Duration;

use ozone_tests::content;
use ozone_tests::wait::wait_for;

use super::{Turn, VISIBILITY_TIMEOUT, path_in};
use crate::deployed::args::Peer;
use crate::deployed::files;
use crate::deployed::report::{Goal, Unit};
use crate::error::{Result, io_error};
use crate::s3::{Amounts, PART_SIZE, Store, Target};

const PUT_BYTES: usize = 100_000;
const PUT_CLIENTS: usize = 8;

/// CephFS is the peer that also encrypts, and fsyncs three copies.
const fn of_ceph(times: f64) -> Goal {
    Goal::Of(Peer::Cephfs, times)
}

/// SeaweedFS is the object store that also writes three copies.
const fn of_seaweed(times: f64) -> Goal {
    Goal::Of(Peer::Seaweedfs, times)
}

impl Turn<'_, '_> {
    pub(super) fn stream(&mut self) -> Result<()> {
        let (here, there, mib) = (self.path(0), self.path(1), self.args.stream_mib as usize);
        self.measure_data(Unit::Mib, "write, MiB", &[of_ceph(1.4)], || {
            files::write_stream(&here, mib, Duration::MAX)
        })?;
        // The mounts of SeaweedFS learn of changes asynchronously.
        wait_for(VISIBILITY_TIMEOUT, || match fs::metadata(&there) {
            Ok(file) if file.len() == (mib as u64) << 20 => Ok(()),
            other => Err(format!("{} is incomplete: {other:?}", there.display())),
        });
        self.drop_caches()?;
        self.measure_data(Unit::Mib, "read cold, MiB", &[of_ceph(1.5)], || {
            files::read_stream(&there, mib, Duration::MAX)
        })?;
        // The other mount may still have a part of the file in a cache of its own.
        let mount = self.subject.system.mount()?;
        let there = path_in(&mount, &self.name());
        self.drop_caches()?;
        self.measure_data(
            Unit::Operations,
            "random 4 KiB reads, cold",
            &[of_ceph(1.2)],
            || files::read_random_pages(&there, mib),
        )?;
        fs::remove_file(&here).map_err(io_error("remove", &here))
    }

    pub(super) fn appends(&mut self) -> Result<()> {
        let (path, count) = (self.path(0), self.args.commits as usize);
        for (step, bytes, times) in [
            ("4 KiB with fsync", 4 << 10, 1.5),
            ("64 KiB with fsync", 64 << 10, 1.0),
        ] {
            let file = File::create(&path).map_err(io_error("create", &path))?;
            self.measure_data(Unit::Operations, step, &[of_ceph(times)], || {
                files::append_durably(&file, &path, bytes, count)
            })?;
            files::read_appends(&path, bytes, count)?;
            fs::remove_file(&path).map_err(io_error("remove", &path))?;
        }
        Ok(())
    }

    /// Runs `rows` with the system's S3 client. The first use creates its bucket.
    pub(super) fn with_store(&mut self, rows: fn(&mut Self, &Store) -> Result<()>) -> Result<()> {
        let store = match self.subject.store.take() {
            Some(store) => store,
            None => Store::new(
                self.subject.kind.name(),
                self.subject.system.s3()?,
                &content::bytes(4, PUT_BYTES),
                &content::bytes(2, PART_SIZE),
            )?,
        };
        let outcome = rows(self, &store);
        self.subject.store = Some(store);
        outcome
    }

    pub(super) fn multipart(&mut self, store: &Store) -> Result<()> {
        let amounts = Amounts {
            objects: 0,
            mib: self.args.stream_mib.into(),
        };
        let mib = (amounts.parts() * PART_SIZE) >> 20;
        self.measure_data(Unit::Mib, "PUT, MiB", &[of_seaweed(1.5)], || {
            store.put_large(&amounts).map(|()| mib)
        })?;
        let get = || store.get_large(&amounts).map(|()| mib);
        self.measure_data(Unit::Mib, "GET, MiB", &[], get)?;
        // The systems differ in how much of an upload they leave in the page cache.
        self.drop_caches()?;
        self.measure_data(Unit::Mib, "GET cold, MiB", &[of_seaweed(1.0)], get)?;
        self.drop_caches()?;
        self.measure_data(
            Unit::Mib,
            "ranged GET cold, MiB",
            &[of_seaweed(1.0)],
            || store.get_ranges(&amounts).map(|()| mib),
        )?;
        Ok(())
    }

    pub(super) fn small_puts(&mut self, store: &Store) -> Result<()> {
        let (prefix, count) = (self.name(), self.args.set_files as usize);
        self.measure_data(Unit::Operations, "100 KB", &[of_seaweed(1.4)], || {
            store.put(&prefix, count, PUT_CLIENTS).map(|()| count)
        })?;
        store.get(&prefix, count, PUT_CLIENTS)?;
        let store = store.with_objects(&content::bytes(4, 4 << 10))?;
        let prefix = format!("{prefix}-tiny");
        self.measure("4 KiB", &[of_seaweed(2.0)], || {
            store.put(&prefix, count, PUT_CLIENTS).map(|()| count)
        })?;
        self.measure("GET of 4 KiB", &[of_seaweed(1.7)], || {
            store.get(&prefix, count, PUT_CLIENTS).map(|()| count)
        })?;
        Ok(())
    }
}
