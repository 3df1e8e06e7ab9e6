//! A tree of empty files, `project-N/run-N/FILE`, created by the `Batch` requests of a mount's write-back.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ozone_client::Client;
use ozone_client::namespace::{ROOT, dir_of};
use ozone_client::objects::BucketName;
use ozone_client::proto::batch_part::Change;
use ozone_client::proto::{BatchPart, CreateRequest, DirRef, InodeKind};
use tokio::task::JoinSet;

use crate::error::{BenchError, Result};

/// The OM's limit.
const BATCH_PARTS: usize = 1000;
/// Projects that are filled at the same time.
const WRITERS: usize = 4;
const DIRECTORIES_PER_PROJECT: usize = 100;
/// The numbers of files that directories have.
const DIRECTORY_SIZES: [u64; 8] = [5, 10, 20, 40, 80, 150, 300, 1000];
const EXTENSIONS: [&str; 4] = ["parquet", "jpg", "json", "log"];
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// The client retries a batch for ever, also if the kernel has killed the OM.
const BATCH_TIMEOUT: Duration = Duration::from_secs(180);

struct Directory {
    id: DirRef,
    /// Their names follow from their numbers.
    files: u64,
}

pub(crate) struct Tree {
    root: DirRef,
    directories: Vec<Directory>,
    keys: u64,
    draws: u64,
}

fn hash(a: u64, b: u64) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((a, b))
}

/// Names are not created in their order, and half of each is random.
fn file_name(dir: DirRef, number: u64) -> String {
    let random = hash(dir.parent_id, number);
    let extension = EXTENSIONS[random as usize % EXTENSIONS.len()];
    format!("part-{:012x}-{number}.{extension}", random >> 16)
}

fn part(dir: DirRef, name: String, kind: InodeKind) -> BatchPart {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    BatchPart {
        time_ns: now.unwrap_or_default().as_nanos() as u64,
        change: Some(Change::Create(request(dir, name, kind))),
        ..BatchPart::default()
    }
}

fn request(dir: DirRef, name: String, kind: InodeKind) -> CreateRequest {
    CreateRequest {
        dir: Some(dir),
        name: name.into(),
        kind: kind.into(),
        mode: 0o755,
        uid: 1000,
        gid: 1000,
        exclusive: true,
        ..CreateRequest::default()
    }
}

async fn make_directory(client: &Client, dir: DirRef, name: String) -> Result<DirRef> {
    let request = request(dir, name, InodeKind::Directory);
    let created = client.namespace().create(request).await?;
    Ok(dir_of(&created.inode.unwrap_or_default())?)
}

/// Sends `count` parts, and returns the directories that they have created.
async fn send(
    client: &Client,
    count: usize,
    part: impl Fn(usize) -> BatchPart,
) -> Result<Vec<DirRef>> {
    let (mut done, mut directories) = (0, Vec::new());
    while done < count {
        let parts = (done..count.min(done + BATCH_PARTS)).map(&part).collect();
        let outcomes = tokio::time::timeout(BATCH_TIMEOUT, client.namespace().batch(parts)).await;
        for outcome in outcomes.map_err(|_| BenchError::OmSilent)?? {
            let inode = outcome?.unwrap_or_default();
            if inode.row.as_ref().map(|row| row.kind()) == Some(InodeKind::Directory) {
                directories.push(dir_of(&inode)?);
            }
            done += 1;
        }
    }
    Ok(directories)
}

async fn create_files(client: &Client, files: &[(DirRef, u64)]) -> Result<()> {
    let file = |n: usize| {
        let (dir, number) = files[n];
        part(dir, file_name(dir, number), InodeKind::File)
    };
    send(client, files.len(), file).await.map(drop)
}

async fn create_project(
    client: Client,
    root: DirRef,
    name: String,
    sizes: Vec<u64>,
) -> Result<Vec<Directory>> {
    let project = make_directory(&client, root, name).await?;
    let run = |n: usize| part(project, format!("run-{n}"), InodeKind::Directory);
    let ids = send(&client, sizes.len(), run).await?;
    let (mut directories, mut all) = (Vec::new(), Vec::new());
    for (id, files) in ids.into_iter().zip(sizes) {
        all.extend((0..files).map(|number| (id, number)));
        directories.push(Directory { id, files });
    }
    create_files(&client, &all).await?;
    Ok(directories)
}

impl Tree {
    pub(crate) async fn create(client: &Client, name: BucketName<'_>) -> Result<Self> {
        let volume = make_directory(client, ROOT, name.volume.to_owned()).await?;
        Ok(Self {
            root: make_directory(client, volume, name.bucket.to_owned()).await?,
            directories: Vec::new(),
            keys: 0,
            draws: 0,
        })
    }

    /// Returns the number of files and directories.
    pub(super) fn keys(&self) -> u64 {
        self.keys
    }

    fn draw(&mut self, below: usize) -> usize {
        self.draws += 1;
        hash(0, self.draws) as usize % below
    }

    /// Adds projects until the tree has `keys`.
    pub(crate) async fn grow(&mut self, client: &Client, keys: u64) -> Result<()> {
        let mut writers = JoinSet::new();
        let (mut done, mut shown) = (self.keys, (self.keys, Instant::now()));
        loop {
            while writers.len() < WRITERS && self.keys < keys {
                let (name, sizes) = (format!("project-{}", self.keys), self.plan_project(keys));
                writers.spawn(create_project(client.clone(), self.root, name, sizes));
            }
            let Some(project) = writers.join_next().await else {
                return Ok(());
            };
            let directories = project.map_err(|_| BenchError::Panicked)??;
            done += 1 + directories.iter().map(|it| 1 + it.files).sum::<u64>();
            self.directories.extend(directories);
            if shown.1.elapsed() >= PROGRESS_INTERVAL {
                let rate = (done - shown.0) as f64 / shown.1.elapsed().as_secs_f64();
                eprintln!("{done} keys, {rate:.0} creates/s");
                shown = (done, Instant::now());
            }
        }
    }

    /// Returns the sizes of the directories of the next project, and counts its keys.
    fn plan_project(&mut self, keys: u64) -> Vec<u64> {
        let mut sizes = Vec::new();
        self.keys += 1;
        while sizes.len() < DIRECTORIES_PER_PROJECT && self.keys < keys {
            let files = DIRECTORY_SIZES[self.draw(DIRECTORY_SIZES.len())].min(keys - self.keys);
            self.keys += 1 + files;
            sizes.push(files);
        }
        sizes
    }

    fn any_directory(&mut self) -> &mut Directory {
        let at = self.draw(self.directories.len());
        &mut self.directories[at]
    }

    /// Creates each of `count` files in a random directory.
    pub(super) async fn scatter(&mut self, client: &Client, count: u64) -> Result<()> {
        let add = |_| {
            let directory = self.any_directory();
            directory.files += 1;
            (directory.id, directory.files - 1)
        };
        let files: Vec<_> = (0..count).map(add).collect();
        self.keys += count;
        create_files(client, &files).await
    }

    /// Looks up random files, one at a time. Returns the seconds that each has taken.
    pub(crate) async fn look_up(&mut self, client: &Client, count: usize) -> Result<Vec<f64>> {
        let mut times = Vec::new();
        for _ in 0..count {
            let Directory { id, files } = *self.any_directory();
            let name = file_name(id, self.draw(files as usize) as u64);
            let started = Instant::now();
            client.namespace().lookup(id, name.as_bytes()).await?;
            times.push(started.elapsed().as_secs_f64());
        }
        Ok(times)
    }

    /// Lists random directories, and checks their sizes. Returns the entries per second.
    pub(super) async fn list(&mut self, client: &Client, count: usize) -> Result<f64> {
        let (started, mut total) = (Instant::now(), 0);
        for _ in 0..count {
            let Directory { id, files } = *self.any_directory();
            let (mut found, mut after, mut more) = (0, Vec::new(), true);
            while more {
                let mut page;
                (page, more) = client.namespace().read_dir(id, &after, 1000).await?;
                found += page.len();
                let last = page.pop().and_then(|inode| inode.r#ref);
                after = last.unwrap_or_default().name.to_vec();
            }
            if found as u64 != files {
                return Err(BenchError::EntryCount {
                    path: format!("directory {}", id.parent_id).into(),
                    found,
                    expected: files as usize,
                });
            }
            total += found;
        }
        Ok(total as f64 / started.elapsed().as_secs_f64())
    }
}
