//! Repeated scans of one prefix, which skip the ranges of keys in which nothing can be due yet.
//!
//! Example: a rule expires keys after 30 days, and the pass at 09:00 reads 300,000 keys in three ranges. The second range
//! has a key that is due at midnight, and the others have none. The hourly passes then read nothing until midnight, when
//! one reads the second range. The other two follow at 09:00, because no range rests for over a day: a new tag or the
//! removal of a delete marker can make an old key due. Beyond a billion keys, that limit grows with their number.

use std::collections::VecDeque;

use ozone_proto::namespace::LifecycleCandidate;

use super::scan::{PAGE, Page, Scan};

/// Pages in one range.
const RANGE_PAGES: usize = 100_000 / PAGE;
/// All walks together read so many pages in a day to find keys that have become due unforeseen. That takes about four hours.
const DAILY_PAGES: usize = 1_000_000_000 / PAGE;

/// Returns how long a range may rest, if all walks of the OM have so many [`pages`](Walk::pages).
pub fn longest_rest_ms(pages: usize, day_ms: u64) -> u64 {
    day_ms.saturating_mul(pages.div_ceil(DAILY_PAGES).max(1) as u64)
}

/// The entries after `from` up to `to`, which need no scan from `since_ms` until `until_ms`.
struct Rest {
    from: Scan,
    to: Scan,
    pages: usize,
    since_ms: u64,
    until_ms: u64,
}

pub struct Walk {
    start: Scan,
    scan: Scan,
    /// The range that this pass reads.
    current: Option<Rest>,
    /// Those that this pass has reached, in order.
    behind: Vec<Rest>,
    /// The others, in order.
    ahead: VecDeque<Rest>,
}

impl Walk {
    pub fn new(prefix: String) -> Self {
        Self {
            start: Scan::new(prefix.clone()),
            scan: Scan::new(prefix),
            current: None,
            behind: Vec::new(),
            ahead: VecDeque::new(),
        }
    }

    /// Begins the next pass.
    pub fn restart(&mut self) {
        self.end_range();
        self.behind.extend(self.ahead.drain(..));
        self.ahead = std::mem::take(&mut self.behind).into();
        self.scan = self.start.clone();
    }

    /// Returns the size of the prefix, as far as it has been read.
    pub fn pages(&self) -> usize {
        let ranges = self.behind.iter().chain(&self.current).chain(&self.ahead);
        ranges.map(|it| it.pages).sum()
    }

    /// Skips the ranges that rest at the wall time `now_ms`. Returns whether the pass has a further page.
    pub fn advance(&mut self, now_ms: u64, longest_rest_ms: u64) -> bool {
        if self
            .current
            .as_ref()
            .is_some_and(|it| it.pages >= RANGE_PAGES)
        {
            self.end_range();
        }
        while let Some(rest) = self
            .ahead
            .pop_front_if(|it| self.scan.has_reached(&it.from))
        {
            let end_ms = rest.since_ms.saturating_add(longest_rest_ms);
            if (rest.since_ms..rest.until_ms.min(end_ms)).contains(&now_ms)
                && self.scan.precedes(&rest.to)
            {
                self.end_range();
                self.scan = rest.to.clone();
                self.behind.push(rest);
            }
        }
        !self.scan.is_done()
    }

    /// Returns the scan that reads the next page.
    pub fn position(&self) -> Scan {
        self.scan.clone()
    }

    /// Moves beyond the page of the [`position`](Self::position), and returns its candidates.
    pub fn add(&mut self, page: Page) -> Vec<LifecycleCandidate> {
        self.add_page(page.end, page.read_ms, page.next_due_ms);
        page.candidates
    }

    /// Makes the next pass read the last page again, because a candidate has remained.
    pub fn repeat_page(&mut self) {
        if let Some(rest) = &mut self.current {
            rest.until_ms = 0;
        }
    }

    fn add_page(&mut self, next: Scan, now_ms: u64, until_ms: u64) {
        let from = std::mem::replace(&mut self.scan, next);
        let first = Rest {
            to: from.clone(),
            from,
            pages: 0,
            since_ms: now_ms,
            until_ms,
        };
        let rest = self.current.get_or_insert(first);
        (rest.to, rest.until_ms) = (self.scan.clone(), rest.until_ms.min(until_ms));
        rest.pages += 1;
    }

    fn end_range(&mut self) {
        self.behind.extend(self.current.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGES: usize = 3 * RANGE_PAGES;
    const DAY: u64 = 24;

    /// Returns the number of pages that a pass reads. `due` has the time for each page.
    fn pass(walk: &mut Walk, now: u64, due: impl Fn(usize) -> u64) -> usize {
        let mut count = 0;
        while walk.advance(now, DAY) {
            let number = walk.scan.page_number();
            let next = Scan::after_pages(number + 1, number + 1 == PAGES);
            walk.add_page(next, now, due(number));
            count += 1;
        }
        walk.restart();
        count
    }

    #[test]
    fn a_range_rests_until_its_first_key_is_due_but_at_most_for_a_day() {
        let mut walk = Walk::new(String::new());
        let at_15 = |page| if page == RANGE_PAGES + 5 { 15 } else { 99 };
        assert_eq!(pass(&mut walk, 0, at_15), PAGES);
        let pages = [1, 14, 15, 16, 24, 25, 39].map(|now| pass(&mut walk, now, |_| 99));
        // A range that begins with a fresh scan overlaps its resting successor by a page at most.
        let ranges = pages.map(|it| (it + RANGE_PAGES / 2) / RANGE_PAGES);
        assert_eq!(ranges, [0, 0, 1, 0, 2, 0, 1]);
        assert!(walk.ahead.len() <= 4);
    }

    #[test]
    fn ten_billion_keys_rest_for_ten_days() {
        let mut walk = Walk::new(String::new());
        pass(&mut walk, 0, |_| u64::MAX);
        assert_eq!(longest_rest_ms(walk.pages(), DAY), DAY);
        assert_eq!(walk.pages(), PAGES);
        let rest = longest_rest_ms(10_000_000_000 / PAGE, DAY);
        assert!(!walk.advance(9 * DAY, rest));
        walk.restart();
        assert!(walk.advance(10 * DAY, rest));
    }

    #[test]
    fn a_clock_that_goes_back_ends_all_rests() {
        let mut walk = Walk::new(String::new());
        assert_eq!([50, 10].map(|now| pass(&mut walk, now, |_| 99)), [PAGES; 2]);
    }

    #[test]
    fn an_abandoned_pass_keeps_the_rests_and_repeats_a_page_with_work() {
        let mut walk = Walk::new(String::new());
        pass(&mut walk, 0, |page| if page == 0 { 5 } else { 99 });
        assert!(walk.advance(5, DAY));
        walk.add_page(Scan::after_pages(1, false), 5, 99);
        walk.repeat_page();
        walk.restart();
        assert_eq!(pass(&mut walk, 6, |_| 99), RANGE_PAGES);
    }
}
