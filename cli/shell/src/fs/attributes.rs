//! `-chmod`, `-chown`, `-chgrp`, `-setrep`.

use super::error::{BackendError, FsError, Result};
use super::item::Item;
use super::options::{ANY, CommandFormat};
use super::run::{Run, Step, Walk};

const CHANGE: CommandFormat = CommandFormat::new(&["R"], (2, ANY));
const SETREP: CommandFormat = CommandFormat::new(&["R", "w"], (2, ANY));

/// A change of the permission bits.
#[derive(Debug, PartialEq, Eq)]
enum Mode {
    Octal(u32),
    /// Symbolic clauses such as `u+x`, applied in order.
    Symbolic(Vec<ModeClause>),
}

#[derive(Debug, PartialEq, Eq)]
struct ModeClause {
    /// The mask of the affected user classes.
    classes: u32,
    operator: char,
    /// The permission bits, set for all classes.
    permissions: u32,
    /// `X`: includes the execute bit for directories and for files that already have one.
    execute_if: bool,
}

pub(super) async fn chmod(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    // `-rwx` is a mode, not an option.
    let (options, words) = split_options(words);
    let mut args = CHANGE.parse([options, vec!["--".to_owned()], words].concat())?;
    let text = args.arguments.remove(0);
    let wrong = || format!("chmod : mode '{text}' does not match the expected pattern.");
    let mode = parse_mode(&text).ok_or_else(|| FsError::Argument(wrong()))?;
    let recursive = args.has("R");
    let change = async |_: &mut Run<'_>, item: &Item| {
        let status = item.status()?;
        let new = mode.apply(status.mode, status.is_directory());
        if new == status.mode {
            return Ok(());
        }
        let set = item.system.set_permission(&item.path, new).await;
        set.map_err(|error| failed("permissions", item, &error))
    };
    apply_to_all(run, &args.arguments, recursive, change).await
}

fn split_options(mut words: Vec<String>) -> (Vec<String>, Vec<String>) {
    let at = words.iter().position(|word| word != "-R");
    let rest = words.split_off(at.unwrap_or(words.len()));
    (words, rest)
}

/// Changes ownership to `[owner][:group]`. An owner without an account on this host is more often a typing error than
/// a user of S3 or of a certificate, so it needs `-byName`.
pub(super) async fn chown(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let format = CommandFormat {
        flags: &["R", "byName"],
        ..CHANGE
    };
    let args = format.parse(words)?;
    let text = args.arguments[0].clone();
    let (owner, group) = match text.split_once(':') {
        Some((owner, group)) => (owner.to_owned(), group.to_owned()),
        None => (text.clone(), String::new()),
    };
    if !is_name(&owner) || !is_name(&group) || (owner.is_empty() && group.is_empty()) {
        let text = format!("'{text}' does not match expected pattern for [owner][:group].");
        return Err(FsError::Argument(text));
    }
    if !owner.is_empty() && !args.has("byName") && !has_account(owner.clone()).await {
        return Err(FsError::Other(format!(
            "invalid user: {owner}. For a user without an account on this host, add -byName"
        )));
    }
    change_owner(run, &args.arguments[1..], args.has("R"), owner, group).await
}

pub(super) async fn chgrp(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = CHANGE.parse(words)?;
    let group = args.arguments[0].clone();
    if group.is_empty() || !is_name(&group) {
        let text = format!("'{group}' does not match expected pattern for group");
        return Err(FsError::Argument(text));
    }
    change_owner(
        run,
        &args.arguments[1..],
        args.has("R"),
        String::new(),
        group,
    )
    .await
}

async fn change_owner(
    run: &mut Run<'_>,
    arguments: &[String],
    recursive: bool,
    owner: String,
    group: String,
) -> Result<()> {
    let some = |name: &String| Some(name.clone()).filter(|name| !name.is_empty());
    let (owner, group) = (some(&owner), some(&group));
    let change = async |_: &mut Run<'_>, item: &Item| {
        let status = item.status()?;
        let same = |new: &Option<String>, old: &String| new.as_ref().is_none_or(|new| new == old);
        if same(&owner, &status.owner) && same(&group, &status.group) {
            return Ok(());
        }
        let set = item
            .system
            .set_owner(&item.path, owner.clone(), group.clone());
        let set = set.await;
        set.map_err(|error| failed("ownership", item, &error))
    };
    apply_to_all(run, arguments, recursive, change).await
}

async fn has_account(user: String) -> bool {
    let id = tokio::task::spawn_blocking(move || ozone_common::caller::user_id(&user));
    matches!(id.await, Ok(Some(_)))
}

fn is_name(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_alphanumeric() || "-_./@$ ".contains(c))
}

fn failed(attribute: &str, item: &Item, error: &BackendError) -> FsError {
    FsError::Other(format!("changing {attribute} of '{}': {error}", item.text))
}

/// Fails for each file with another replication: Ozone fixes a file's replication when the file is written.
pub(super) async fn setrep(run: &mut Run<'_>, words: Vec<String>) -> Result<()> {
    let args = SETREP.parse(words)?;
    let wanted = match args.arguments[0].parse::<i64>() {
        Ok(wanted @ 1..) => wanted,
        Ok(_) => {
            let text = "replication must be >= 1".to_owned();
            return Err(FsError::Argument(text));
        }
        Err(_) => {
            let text = "Illegal replication, a positive integer expected".to_owned();
            return Err(FsError::Argument(text));
        }
    };
    let check = async |run: &mut Run<'_>, item: &Item| {
        if item.is_directory() {
            return Ok(());
        }
        if i64::from(item.status()?.replication) != wanted {
            let text = format!("Could not set replication for: {}", item.text);
            return Err(FsError::Other(text));
        }
        run.line(&format!("Replication {wanted} set: {}", item.text))
            .await
    };
    apply_to_all(run, &args.arguments[1..], true, check).await
}

/// Applies `change` to each argument and, if `recursive`, to its descendants.
pub(super) async fn apply_to_all(
    run: &mut Run<'_>,
    arguments: &[String],
    recursive: bool,
    change: impl AsyncFn(&mut Run<'_>, &Item) -> Result<()>,
) -> Result<()> {
    run.each(arguments, async |run, item| {
        change(run, &item).await?;
        if !recursive || !item.is_directory() {
            return Ok(());
        }
        let mut walk = Walk::default();
        walk.enter(item).await?;
        loop {
            let item = match walk.next().await {
                Ok(None) => return Ok(()),
                Ok(Some(Step::Leave(_))) => continue,
                Ok(Some(Step::Entry(item))) => item,
                Err(error) => {
                    run.report_error(error).await?;
                    continue;
                }
            };
            if let Err(error) = change(run, &item).await {
                run.report_error(error).await?;
            }
            if item.is_directory()
                && let Err(error) = walk.enter(item).await
            {
                run.report_error(error).await?;
            }
        }
    })
    .await
}

impl Mode {
    fn apply(&self, old: u32, directory: bool) -> u32 {
        let clauses = match self {
            Self::Octal(mode) => return *mode,
            Self::Symbolic(clauses) => clauses,
        };
        clauses.iter().fold(old, |mode, clause| {
            let execute = match clause.execute_if && (directory || mode & 0o111 != 0) {
                true => 0o111,
                false => 0,
            };
            let bits = (clause.permissions | execute) & clause.classes;
            match clause.operator {
                '+' => mode | bits,
                '-' => mode & !bits,
                _ => (mode & !clause.classes) | bits,
            }
        })
    }
}

/// Parses a mode such as `755`, `1777`, `u+x,go-w` or `a=r`.
fn parse_mode(text: &str) -> Option<Mode> {
    let digits = text.strip_prefix('+').unwrap_or(text);
    if matches!(digits.len(), 3 | 4) && digits.bytes().all(|b| (b'0'..=b'7').contains(&b)) {
        let mode = u32::from_str_radix(digits, 8).ok()?;
        return (mode <= 0o1777).then_some(Mode::Octal(mode));
    }
    let clauses = text.split(',').map(parse_clause);
    Some(Mode::Symbolic(clauses.collect::<Option<Vec<_>>>()?))
}

fn parse_clause(text: &str) -> Option<ModeClause> {
    let at = text.find(['+', '-', '='])?;
    let (classes, rest) = text.split_at(at);
    let mut chars = rest.chars();
    let operator = chars.next()?;
    let mut clause = ModeClause {
        classes: if classes.is_empty() { 0o1777 } else { 0 },
        operator,
        permissions: 0,
        execute_if: false,
    };
    for c in classes.chars() {
        clause.classes |= match c {
            'u' => 0o700,
            'g' => 0o070,
            'o' => 0o1007,
            'a' => 0o1777,
            _ => return None,
        };
    }
    for c in chars {
        match c {
            'r' => clause.permissions |= 0o444,
            'w' => clause.permissions |= 0o222,
            'x' => clause.permissions |= 0o111,
            't' => clause.permissions |= 0o1000,
            'X' => clause.execute_if = true,
            _ => return None,
        }
    }
    Some(clause).filter(|clause| clause.permissions != 0 || clause.execute_if || operator == '=')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn octal_and_symbolic_modes_are_applied() {
        let apply = |text: &str, old, dir| parse_mode(text).unwrap().apply(old, dir);
        for (text, old, expected) in [
            ("755", 0o644, 0o755),
            ("1777", 0o644, 0o1777),
            ("u+x", 0o644, 0o744),
            ("go-r", 0o644, 0o600),
            ("a=r", 0o755, 0o444),
            ("u=rwx,go=", 0o644, 0o700),
            ("+w", 0o444, 0o666),
            ("+t", 0o755, 0o1755),
            ("a+X", 0o644, 0o644),
            ("a+X", 0o744, 0o755),
        ] {
            assert_eq!(apply(text, old, false), expected, "{text}");
        }
        assert_eq!(apply("a+X", 0o644, true), 0o755);
        for text in ["", "8", "77777", "u", "u+", "z+x", "u+q", "u+x,"] {
            assert_eq!(parse_mode(text), None, "{text}");
        }
    }

    #[test]
    fn a_mode_with_a_leading_minus_is_not_an_option() {
        let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let (options, rest) = split_options(words("-R -w /a"));
        assert_eq!((options, rest), (words("-R"), words("-w /a")));
    }
}
