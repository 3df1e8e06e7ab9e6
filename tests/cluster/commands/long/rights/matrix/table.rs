//! Parses the table of operations in docs/guide/permissions.md, and evaluates its rights.

use std::collections::BTreeSet;

const PAGE: &str = include_str!("../../../../../../docs/guide/permissions.md");
const RIGHTS: [(&str, char); 7] = [
    ("READ", 'r'),
    ("WRITE", 'w'),
    ("CREATE", 'c'),
    ("LIST", 'l'),
    ("DELETE", 'd'),
    ("READ_ACL", 'x'),
    ("WRITE_ACL", 'y'),
];

/// The keys of the tests lie in the bucket itself, which is thus their directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Volume,
    Bucket,
    Key,
}

pub(super) const LEVELS: [Level; 3] = [Level::Volume, Level::Bucket, Level::Key];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Term {
    Administrator,
    Owner(Level),
    /// A right by its letter.
    Right(Level, char),
}

/// Terms that hold together.
pub(super) type Terms = BTreeSet<Term>;

/// Alternatives, of which one suffices.
#[derive(Clone, Debug)]
pub(super) struct Rule(Vec<Terms>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Column {
    Shell,
    S3,
    Mount,
}

/// One command or request in a cell.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) operation: &'static str,
    pub(super) column: Column,
    pub(super) name: &'static str,
    pub(super) rule: Rule,
    /// The rule in its parentheses, or else that of its row.
    pub(super) kernel_rule: Rule,
}

pub(super) fn entries() -> Vec<Entry> {
    let lines = PAGE.lines().skip_while(|line| *line != "## Operations");
    let rows = lines.skip_while(|line| !line.starts_with("|---")).skip(1);
    let entries: Vec<_> = rows
        .take_while(|line| line.starts_with('|'))
        .flat_map(entries_of)
        .collect();
    assert!(!entries.is_empty(), "the page has no table of operations");
    entries
}

fn entries_of(row: &'static str) -> Vec<Entry> {
    let cells: Vec<_> = row.split('|').map(str::trim).collect();
    let ["", operation, right, shell, s3, mount, ""] = cells[..] else {
        panic!("not five cells: {row}");
    };
    let cells = [
        (Column::Shell, shell),
        (Column::S3, s3),
        (Column::Mount, mount),
    ];
    let mut entries = Vec::new();
    for (column, cell) in cells {
        for item in cell.split_terminator(", ") {
            let (name, kernel) = item.split_once(" (").unwrap_or((item, right));
            entries.push(Entry {
                operation,
                column,
                name: name.trim_matches('`'),
                rule: Rule::parse(right),
                kernel_rule: Rule::parse(kernel.trim_end_matches(')')),
            });
        }
    }
    assert!(!entries.is_empty(), "no interface has this: {row}");
    entries
}

fn level(name: &str) -> Level {
    match name {
        "the volume" => Level::Volume,
        "the bucket" | "the directory" => Level::Bucket,
        "the key" => Level::Key,
        _ => panic!("{name:?} has no ACL"),
    }
}

/// Parses `READ and WRITE on the key and CREATE on the directory`, `the key's owner` or `administrator`.
fn terms(text: &str) -> Terms {
    if let Some(owned) = text.strip_suffix("'s owner") {
        return [Term::Owner(level(owned))].into();
    } else if text == "administrator" {
        return [Term::Administrator].into();
    }
    let mut place = "";
    let right = |part| {
        let name;
        (name, place) = str::split_once(part, " on ").unwrap_or((part, place));
        let known = RIGHTS.iter().find(|right| right.0 == name);
        Term::Right(level(place), known.expect(text).1)
    };
    text.rsplit(" and ").map(right).collect()
}

pub(super) fn all_rights(level: Level) -> impl Iterator<Item = Term> {
    RIGHTS.iter().map(move |right| Term::Right(level, right.1))
}

impl Term {
    /// Returns the terms that include this one, and itself.
    fn including(self) -> Vec<Self> {
        match self {
            Self::Right(level, 'r' | 'w' | 'c') if level != Level::Key => {
                vec![self, Self::Right(level, 'w'), Self::Right(level, 'c')]
            }
            _ => vec![self],
        }
    }

    /// Rule 4: returns READ on each level above.
    fn path(self) -> impl Iterator<Item = Self> {
        let own = match self {
            Self::Administrator => Level::Volume,
            Self::Owner(level) | Self::Right(level, _) => level,
        };
        let above = LEVELS.into_iter().filter(move |level| *level < own);
        above.map(|level| Self::Right(level, 'r'))
    }
}

impl Rule {
    fn parse(text: &str) -> Self {
        let with_path = |terms: Terms| terms.iter().flat_map(|it| it.path().chain([*it])).collect();
        Self(text.split(", or ").map(terms).map(with_path).collect())
    }

    pub(super) fn allows(&self, held: &Terms) -> bool {
        let holds = |term: &Term| term.including().iter().any(|it| held.contains(it));
        held.contains(&Term::Administrator) || self.0.iter().any(|terms| terms.iter().all(holds))
    }

    /// Returns the smallest sets of rights that suffice, and the largest that do not.
    pub(super) fn boundaries(&self) -> BTreeSet<Terms> {
        let is_right = |term: &Term| matches!(term, Term::Right(..));
        let smallest: Vec<_> = self.0.iter().filter(|it| it.iter().all(is_right)).collect();
        let mut largest =
            BTreeSet::from([Terms::from_iter(LEVELS.into_iter().flat_map(all_rights))]);
        for terms in &smallest {
            let without =
                |rights: &Terms, term: &Term| rights - &Terms::from_iter(term.including());
            let each = |rights| terms.iter().map(move |term| without(rights, term));
            largest = largest.iter().flat_map(each).collect();
        }
        let is_largest = |set: &&Terms| !largest.iter().any(|it| it != *set && it.is_superset(set));
        let largest = largest.iter().filter(is_largest);
        largest.chain(smallest.iter().copied()).cloned().collect()
    }
}
