//! The passes of a check (docs/design/repair.md). A shortage is only a suspect until it has lasted for `--settle`.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use ozone_common::backoff::Backoff;
use ozone_common::rate::RateLimit;
use ozone_proto::fsck::fsck_request::Query;
use ozone_proto::fsck::{Block, BlockUse, ExtentCursor, ListExtents, ListReferenced, MAX_ITEMS};
use tokio::time::{Instant, sleep};

use crate::FsckArgs;
use crate::cluster::Cluster;
use crate::report::Report;
use crate::saved::{Saved, StateFile};
use crate::unreferenced::Candidates;
use crate::verdict::{Need, Verdict};
use crate::verifier::{Damage, Verifier};

/// Containers that are checked together.
const CONTAINERS: u32 = 16;
/// Bound of each collection of suspects and of damaged blocks.
const MAX_REMEMBERED: usize = 200_000;
const FIRST_RECHECK: Duration = Duration::from_millis(50);
const MAX_RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An extent with the path of its file, or a whole block.
struct Item {
    need: Need,
    path: Option<Arc<str>>,
}

/// The extents that a replica has trimmed, by block and by the offset of a trimmed byte.
type Trimmed = HashMap<Block, BTreeMap<u64, Verdict>>;

pub(crate) struct Check<'a> {
    args: &'a FsckArgs,
    cluster: &'a Cluster,
    report: &'a mut Report,
    verifier: Verifier<'a>,
    rate: RateLimit,
    suspects: Vec<Item>,
    /// Kept to name the affected files, because the repair may be faster than the check.
    damage: HashMap<Block, Vec<Damage>>,
    /// The suspected blocks in which the pass over the files has not met an extent.
    unnamed: HashSet<Block>,
    /// The blocks that lacked a replica when their checksums were verified. It may return.
    unverified: HashSet<Block>,
    file: Option<StateFile>,
}

impl<'a> Check<'a> {
    pub(crate) fn new(
        args: &'a FsckArgs,
        cluster: &'a Cluster,
        report: &'a mut Report,
        file: Option<StateFile>,
    ) -> Self {
        Self {
            args,
            cluster,
            report,
            verifier: Verifier::new(cluster, args.bandwidth),
            rate: RateLimit::new(args.rate.into()),
            suspects: Vec::new(),
            damage: HashMap::new(),
            unnamed: HashSet::new(),
            unverified: HashSet::new(),
            file,
        }
    }

    pub(crate) async fn run(mut self) -> Result<()> {
        let (container, files) = self.resume().await?;
        if self.args.path.trim_matches('/').is_empty() {
            if let Some(start) = container {
                self.check_containers(start).await?;
            }
            // All damage must be known before the files are listed.
            self.settle().await?;
            self.check_files(files, false).await?;
            self.name_skipped_files().await?;
        } else {
            self.check_files(files, self.args.deep).await?;
        }
        self.settle().await?;
        match self.file {
            Some(file) => file.remove().await,
            None => Ok(()),
        }
    }

    /// Takes over the saved state, if there is one. Returns the next container, if any, and the next page of files.
    async fn resume(&mut self) -> Result<(Option<u64>, Option<ExtentCursor>)> {
        let Some(file) = &self.file else {
            return Ok((Some(0), None));
        };
        let Some(saved) = file.load().await? else {
            return Ok((Some(0), None));
        };
        if let Some(cursor) = &saved.files {
            let first = ListExtents {
                path: self.args.path.clone(),
                limit: 1,
                ..ListExtents::default()
            };
            let next = self.cluster.extents(first).await?.0.next;
            ensure!(
                next.is_some_and(|it| it.scope == cursor.scope),
                "{} has been replaced since the start of this check: remove the file of --resume",
                self.args.path
            );
        }
        self.report.resume(saved.report);
        for damage in saved.damage {
            self.damage.entry(damage.block).or_default().push(damage);
        }
        self.unnamed.extend(saved.unnamed);
        self.unverified.extend(saved.unverified);
        Ok((saved.container, saved.files))
    }

    /// Settles the suspects, and saves the state from which the check would go on at that container or page.
    async fn save(
        &mut self,
        (container, files): (Option<u64>, Option<ExtentCursor>),
        began: Instant,
    ) -> Result<()> {
        self.settle().await?;
        let saved = Saved {
            container,
            files,
            report: self.report.save(),
            damage: self.damage.values().flatten().cloned().collect(),
            unnamed: self.unnamed.iter().copied().collect(),
            unverified: self.unverified.iter().copied().collect(),
            subject: String::new(),
        };
        match &mut self.file {
            Some(file) => file.save(saved, began).await,
            None => Ok(()),
        }
    }

    /// The work of a tenth of a second.
    fn page_size(&self) -> u32 {
        (self.args.rate / 10).clamp(1, MAX_ITEMS as u32)
    }

    fn whole_block(&self, block: Block, path: Option<Arc<str>>) -> Item {
        let need = Need {
            block,
            start: 0,
            end: None,
            bcsid: 0,
            deep: self.args.deep,
            copies: 0,
        };
        Item { need, path }
    }

    /// Checks each referenced block once, and finds the other blocks.
    async fn check_containers(&mut self, mut start: u64) -> Result<()> {
        let mut candidates = Candidates::new(self.cluster, self.args);
        loop {
            let ids = self.cluster.container_ids(start, CONTAINERS).await?;
            let referenced = self.check_referenced(&ids).await?;
            candidates.collect(&ids, &referenced, self.report).await?;
            self.report.add_containers(ids.len(), referenced.len());
            match ids.last() {
                Some(last) if ids.len() == CONTAINERS as usize => start = last + 1,
                _ => return candidates.classify(self.report).await,
            }
            if let Some(began) = self.file.as_ref().and_then(StateFile::due) {
                candidates.classify(self.report).await?;
                self.save((Some(start), None), began).await?;
            }
        }
    }

    async fn check_referenced(&mut self, ids: &BTreeSet<u64>) -> Result<HashSet<Block>> {
        let first = |&container| ListReferenced {
            container,
            limit: self.page_size(),
            ..ListReferenced::default()
        };
        let mut lists: Vec<_> = ids.iter().map(first).collect();
        let mut referenced = HashSet::new();
        while !lists.is_empty() {
            let queries = lists.iter().cloned().map(Query::Referenced);
            let replies = try_join_all(queries.map(|query| self.cluster.ask_om(query))).await?;
            let mut items = Vec::new();
            for (list, reply) in std::mem::take(&mut lists).into_iter().zip(replies) {
                self.report.add_miscounts(reply.miscounts);
                let page = reply.referenced.unwrap_or_default();
                self.rate.acquire(1 + page.blocks.len() as u64).await;
                items.extend(page.blocks.iter().map(|it| self.whole_block(*it, None)));
                referenced.extend(page.blocks);
                lists.extend(page.next.map(|after| ListReferenced { after, ..list }));
            }
            self.check(items).await?;
        }
        Ok(referenced)
    }

    async fn check_files(&mut self, mut cursor: Option<ExtentCursor>, deep: bool) -> Result<()> {
        let limit = self.page_size();
        loop {
            let list = ListExtents {
                path: self.args.path.clone(),
                cursor,
                limit,
                skip_faults: false,
            };
            let (page, miscounts) = self.cluster.extents(list.clone()).await?;
            self.report.add_miscounts(miscounts);
            let mut items = Vec::new();
            for file in page.files {
                self.report.add_file(&file);
                let path: Arc<str> = file.path.into();
                for extent in file.extents {
                    let block = extent.block.unwrap_or_default();
                    let need = Need {
                        block,
                        start: extent.start,
                        end: Some(extent.end),
                        bcsid: extent.bcsid,
                        copies: file.copies as usize,
                        deep: deep || self.unverified.contains(&block),
                    };
                    self.unnamed.remove(&block);
                    let path = Some(path.clone());
                    items.push(Item { need, path });
                }
            }
            let trimmed = self.check(items).await?;
            self.confirm_trimmed(trimmed, list).await?;
            cursor = page.next;
            if cursor.is_none() {
                return Ok(());
            }
            if let Some(began) = self.file.as_ref().and_then(StateFile::due) {
                self.save((None, cursor.clone()), began).await?;
            }
            self.rate.acquire(limit.into()).await;
        }
    }

    /// A suspected block without an extent belongs to a deleted file, or to one that renames have hidden from both sweeps.
    async fn name_skipped_files(&mut self) -> Result<()> {
        for block in std::mem::take(&mut self.unnamed) {
            self.rate.acquire(1).await;
            if let Some(path) = self.cluster.ask_om(Query::File(block)).await?.file {
                self.suspects
                    .push(self.whole_block(block, Some(path.into())));
            }
        }
        Ok(())
    }

    /// Reports the trimmed bytes that files still map. A file may have changed between its listing and the trim, so this
    /// lists the page again, and the next one because new names shift the pages.
    async fn confirm_trimmed(&mut self, trimmed: Trimmed, list: ListExtents) -> Result<()> {
        if trimmed.is_empty() {
            return Ok(());
        }
        let (mut page, _) = self.cluster.extents(list.clone()).await?;
        if let cursor @ Some(_) = page.next {
            let (next, _) = self.cluster.extents(ListExtents { cursor, ..list }).await?;
            page.files.extend(next.files);
        }
        for file in page.files {
            for extent in file.extents {
                let block = extent.block.unwrap_or_default();
                if let Some(offsets) = trimmed.get(&block)
                    && let Some((_, verdict)) = offsets.range(extent.start..extent.end).next()
                {
                    self.report.add_extent(&file.path, block, verdict.clone());
                }
            }
        }
        Ok(())
    }

    /// Returns the trimmed items, and makes suspects of the other short ones.
    async fn check(&mut self, items: Vec<Item>) -> Result<Trimmed> {
        let mut trimmed = Trimmed::new();
        for (item, verdict) in self.find_short(items).await? {
            if let Some(at) = verdict.trimmed_at {
                trimmed
                    .entry(item.need.block)
                    .or_default()
                    .insert(at, verdict);
                continue;
            }
            if item.path.is_none() {
                if self.unnamed.len() < MAX_REMEMBERED {
                    self.unnamed.insert(item.need.block);
                }
                if !item.need.deep {
                    // The pass over the files asks again.
                    continue;
                }
            }
            self.suspects.push(item);
        }
        if self.suspects.len() >= MAX_REMEMBERED {
            self.settle().await?;
        }
        Ok(trimmed)
    }

    /// Returns the items that lack replicas now. Reports those that have been repaired.
    async fn find_short(&mut self, items: Vec<Item>) -> Result<Vec<(Item, Verdict)>> {
        let needs: Vec<_> = items.iter().map(|item| item.need).collect();
        let verdicts = self
            .report
            .with_progress(self.verifier.check(&needs))
            .await?;
        for damage in self.verifier.take_damage() {
            self.report.add_damaged_replica();
            if self.damage.len() < MAX_REMEMBERED {
                self.damage.entry(damage.block).or_default().push(damage);
            }
        }
        let mut short = Vec::new();
        for (item, mut verdict) in items.into_iter().zip(verdicts) {
            let Need { block, end, .. } = item.need;
            if !verdict.is_whole() {
                short.push((item, verdict));
            } else if let (Some(path), Some(damage)) = (&item.path, self.damage.get(&block)) {
                let within = damage
                    .iter()
                    .filter(|it| end.is_none_or(|end| it.offset < end));
                verdict.faults = within.map(|it| it.fault.clone()).collect();
                if !verdict.faults.is_empty() {
                    self.report.add_extent(path, block, verdict);
                }
            }
        }
        Ok(short)
    }

    /// Checks the suspects until they are whole or unreferenced, and reports those that remain after `--settle`.
    async fn settle(&mut self) -> Result<()> {
        let started = Instant::now();
        let mut backoff = Backoff::new(FIRST_RECHECK, MAX_RECHECK_INTERVAL);
        while !self.suspects.is_empty() {
            sleep(backoff.next_delay()).await;
            let suspects = std::mem::take(&mut self.suspects);
            self.rate.acquire(suspects.len() as u64).await;
            let is_last = started.elapsed() >= self.args.settle;
            let awaits_reports = is_last && self.cluster.awaits_reports().await?;
            let mut short = self.find_short(suspects).await?;
            // These were trimmed after their listing, and their files no longer map them.
            short.retain(|(_, verdict)| verdict.trimmed_at.is_none());
            // The OM is asked last: a block that it still refers to was not deleted when the datanodes replied.
            let blocks: Vec<_> = short.iter().map(|(item, _)| item.need.block).collect();
            for ((item, verdict), used) in short.into_iter().zip(self.cluster.uses(&blocks).await?)
            {
                match used {
                    BlockUse::Referenced if is_last => self.confirm(&item, verdict, awaits_reports),
                    BlockUse::Referenced => self.suspects.push(item),
                    BlockUse::Open | BlockUse::None => {}
                }
            }
        }
        Ok(())
    }

    fn confirm(&mut self, item: &Item, verdict: Verdict, awaits_reports: bool) {
        let block = item.need.block;
        let faults = || verdict.faults.join("; ");
        if verdict.is_refused {
            self.report.set_incomplete(format!(
                "a datanode refuses to check block {block}: {}",
                faults()
            ));
        } else if awaits_reports && !verdict.is_readable {
            self.report.set_incomplete(format!(
                "block {block} has no known good replica, but SCM has not heard from all datanodes: start them, and check again"
            ));
        } else if let Some(path) = &item.path {
            self.report.add_extent(path, block, verdict);
        } else if self.unverified.len() < MAX_REMEMBERED {
            self.unverified.insert(block);
        } else {
            self.report.add_unverified_block();
        }
    }
}
