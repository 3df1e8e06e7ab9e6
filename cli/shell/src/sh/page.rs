//! Options and pagination shared by all listings.

use ozone_client::objects::Page;

use crate::args::usage::WithUsage;
use crate::error::{CliError, Result};

/// Entries per OM request.
pub(crate) const PAGE_SIZE: u64 = 1000;

/// Which part of a listing to print.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ListOptions {
    /// Maximum number of entries to print (default: all)
    #[arg(
        short,
        long,
        value_name = "N",
        allow_negative_numbers = true,
        value_parser = WithUsage(clap::value_parser!(i64))
    )]
    length: Option<i64>,
    /// Print all entries, which is the default
    #[arg(short, long, conflicts_with = "length")]
    pub(crate) all: bool,
    /// Start the listing after this entry
    #[arg(
        short,
        long,
        value_name = "ENTRY",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) start: String,
    /// Print only names with this prefix
    #[arg(
        short,
        long,
        value_name = "PREFIX",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) prefix: String,
}

impl ListOptions {
    /// Returns the maximum number of entries to print. Apache Ozone stops after 100 by default, so that scripts miss the rest.
    pub(crate) fn limit(&self) -> Result<u64> {
        let Some(length) = self.length.filter(|_| !self.all) else {
            return Ok(u64::MAX);
        };
        match u64::try_from(length) {
            Ok(length) if length > 0 => Ok(length),
            _ => Err(CliError::Argument(
                "List length should be a positive number".to_owned(),
            )),
        }
    }

    pub(crate) fn pages(&self) -> Result<Pages> {
        Ok(Pages {
            left: self.limit()?,
            start: self.start.clone(),
            prefix: self.prefix.clone(),
        })
    }
}

/// A pagination cursor. Request the page from [`Pages::next`], then pass the result to [`Pages::advance`].
#[derive(Debug)]
pub(crate) struct Pages {
    left: u64,
    start: String,
    prefix: String,
}

impl Pages {
    /// Returns a cursor without a limit or filter.
    pub(crate) fn all() -> Self {
        Self {
            left: u64::MAX,
            start: String::new(),
            prefix: String::new(),
        }
    }

    /// Returns the next page to request, or `None` at the end.
    pub(crate) fn next(&self) -> Option<Page> {
        let limit = self.left.min(PAGE_SIZE);
        (limit > 0).then(|| Page {
            prefix: self.prefix.clone(),
            start: self.start.clone(),
            limit: limit as u32,
        })
    }

    /// Moves past a page of `count` entries that ends with `last`. An empty page ends the listing.
    pub(crate) fn advance(&mut self, count: usize, last: Option<&str>) {
        match last {
            Some(last) => {
                self.left = self.left.saturating_sub(count as u64);
                last.clone_into(&mut self.start);
            }
            None => self.left = 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(length: i64, all: bool) -> ListOptions {
        ListOptions {
            length: Some(length),
            all,
            start: "a".to_owned(),
            prefix: "p".to_owned(),
        }
    }

    #[test]
    fn pages_continue_from_the_last_name_up_to_the_limit() {
        let mut pages = options(1500, false).pages().unwrap();
        let first = pages.next().unwrap();
        assert_eq!((first.start.as_str(), first.prefix.as_str()), ("a", "p"));
        assert_eq!(first.limit, 1000);
        pages.advance(1000, Some("m"));
        let second = pages.next().unwrap();
        assert_eq!((second.start.as_str(), second.limit), ("m", 500));
        pages.advance(500, Some("z"));
        assert!(pages.next().is_none());
    }

    #[test]
    fn a_page_without_entries_is_the_end() {
        let mut pages = options(100, true).pages().unwrap();
        pages.advance(7, Some("m"));
        assert_eq!(pages.next().unwrap().limit, 1000);
        pages.advance(0, None);
        assert!(pages.next().is_none());
    }

    #[test]
    fn a_length_is_positive() {
        for length in [0, -1] {
            assert!(options(length, false).limit().is_err());
            assert!(options(length, true).limit().is_ok());
        }
    }
}
