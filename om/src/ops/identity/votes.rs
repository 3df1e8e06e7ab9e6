//! Finds what most OMs say. Where no majority is for or against something, the recorded state stays.

use std::collections::{BTreeMap, BTreeSet};

use ozone_proto::namespace::{Account, AccountGroup};
use ozone_proto::scm::Setting;

use crate::access::admins::{Admins, LIST_KEYS};

/// Returns the items that a majority of `votes` has, and those of `recorded` that no majority lacks.
fn agreed<T: Ord + Clone>(
    votes: &[BTreeSet<T>],
    recorded: &BTreeSet<T>,
    majority: usize,
) -> BTreeSet<T> {
    let mut all = BTreeSet::from_iter(votes.iter().flatten().chain(recorded).cloned());
    all.retain(|item| {
        let yes = votes.iter().filter(|it| it.contains(item)).count();
        yes >= majority || (recorded.contains(item) && votes.len() - yes < majority)
    });
    all
}

/// Returns the value that a majority of `voters` has, or `Some(None)` if there can be no such value. Returns `None`
/// while that depends on the missing votes.
pub(super) fn value<T: Eq + Clone>(votes: &[Option<T>], voters: usize) -> Option<Option<T>> {
    let count = |vote: &&Option<T>| votes.iter().filter(|it| it == vote).count();
    let best = votes.iter().filter(|it| it.is_some()).max_by_key(count);
    let (most, majority) = (best.as_ref().map_or(0, count), voters / 2 + 1);
    match most >= majority {
        true => best.cloned(),
        false => (most + voters - votes.len() < majority).then_some(None),
    }
}

/// Returns whether any of `voters` is for a restriction. A recorded one stays while a vote is missing.
pub(super) fn any(votes: &[bool], recorded: bool, voters: usize) -> bool {
    votes.contains(&true) || (recorded && votes.len() < voters)
}

pub(super) fn administrators(votes: &[Admins], recorded: &Admins, majority: usize) -> Vec<Setting> {
    let mut lists = BTreeMap::new();
    for key in LIST_KEYS {
        let names = |admins: &Admins| BTreeSet::from_iter(admins.names(key).map(str::to_owned));
        let names = agreed(
            &Vec::from_iter(votes.iter().map(names)),
            &names(recorded),
            majority,
        );
        if !names.is_empty() {
            lists.insert(key.to_owned(), Vec::from_iter(names).join(","));
        }
    }
    Setting::list(lists)
}

fn ids(account: Option<&Account>) -> Option<(u32, u32)> {
    account.map(|it| (it.uid, it.gid))
}

/// Returns whether a majority is for or against the account, and each of its groups. A first record needs that.
pub(super) fn is_decided(votes: &[Option<&Account>], majority: usize) -> bool {
    let count =
        |holds: &dyn Fn(Option<&Account>) -> bool| votes.iter().filter(|it| holds(**it)).count();
    let mut groups = votes.iter().flatten().flat_map(|it| &it.groups);
    votes
        .iter()
        .any(|vote| count(&|it| ids(it) == ids(*vote)) >= majority)
        && groups.all(|group| {
            let yes = count(&|it| it.is_some_and(|it| it.groups.contains(group)));
            yes.max(votes.len() - yes) >= majority
        })
}

pub(super) fn account(
    votes: &[Option<&Account>],
    recorded: Option<&Account>,
    majority: usize,
) -> Option<Account> {
    let has_majority = |wanted: &Option<(u32, u32)>| {
        votes.iter().filter(|it| ids(**it) == *wanted).count() >= majority
    };
    let (uid, gid) = match votes.iter().map(|it| ids(*it)).find(has_majority) {
        Some(Some(ids)) => ids,
        Some(None) => {
            return recorded.map(|it| Account {
                is_lost: true,
                ..it.clone()
            });
        }
        None if recorded.is_none_or(|it| it.is_lost) => return recorded.cloned(),
        None => ids(recorded)?,
    };
    let groups_of = |account: Option<&Account>| {
        let groups = account.into_iter().flat_map(|it| &it.groups);
        BTreeSet::from_iter(groups.map(|it| (it.gid != gid, it.gid, it.name.clone())))
    };
    let votes = Vec::from_iter(votes.iter().map(|it| groups_of(*it)));
    let groups = agreed(&votes, &groups_of(recorded), majority).into_iter();
    Some(Account {
        uid,
        gid,
        groups: groups
            .map(|(_, gid, name)| AccountGroup { gid, name })
            .collect(),
        is_lost: false,
    })
}

/// Returns one sentence if the OMs give different answers about `subject`.
pub(super) fn difference(subject: &str, answers: Vec<(&str, String)>) -> Option<String> {
    let mut by_answer = BTreeMap::<String, Vec<&str>>::new();
    for (om, answer) in answers {
        by_answer.entry(answer).or_default().push(om);
    }
    let parts = by_answer
        .iter()
        .map(|(answer, oms)| format!("{answer} at {}", oms.join(", ")));
    (by_answer.len() > 1).then(|| format!("{subject}: {}", Vec::from_iter(parts).join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member_of(gids: &[u32]) -> Account {
        let group = |gid: &u32| AccountGroup {
            gid: *gid,
            name: format!("g{gid}"),
        };
        Account {
            uid: 7,
            gid: 1,
            groups: gids.iter().map(group).collect(),
            is_lost: false,
        }
    }

    #[test]
    fn a_membership_changes_once_most_hosts_say_so() {
        let (inside, outside) = (member_of(&[1, 2]), member_of(&[1]));
        let (i, o) = (Some(&inside), Some(&outside));
        for (votes, recorded, expected) in [
            (&[i, o, o][..], i, o),
            (&[o, i, i], o, i),
            (&[i, i, o], None, i),
            (&[i, o], i, i),
            (&[i, o], o, o),
            (&[i, None, o], None, o),
            (&[i, None, None], None, None),
            (&[i, None], i, i),
        ] {
            assert_eq!(
                account(votes, recorded, 2).as_ref(),
                expected,
                "{votes:?} after {recorded:?}"
            );
        }
    }

    #[test]
    fn one_vote_begins_a_restriction_and_only_all_votes_end_it() {
        assert!(any(&[false, false, true], false, 3));
        assert!(any(&[false, false], true, 3));
        assert!(!any(&[false, false], false, 3));
        assert!(!any(&[false, false, false], true, 3));
    }

    #[test]
    fn a_value_is_open_only_while_a_missing_vote_can_decide_it() {
        let (a, b, c) = (Some(1), Some(2), Some(3));
        for (votes, expected) in [
            (&[a, a][..], Some(a)),
            (&[b, a, a], Some(a)),
            (&[None, None], Some(None)),
            (&[a, None, None], Some(None)),
            (&[a, b, c], Some(None)),
            (&[a, b], None),
            (&[a, None], None),
        ] {
            assert_eq!(value(votes, 3), expected, "{votes:?}");
        }
    }

    #[test]
    fn two_of_three_hosts_that_differ_decide_nothing() {
        let (inside, outside) = (member_of(&[1, 2]), member_of(&[1]));
        let (i, o) = (Some(&inside), Some(&outside));
        let all = [&[i, o][..], &[i, None], &[i, i], &[None, None], &[i, o, o]];
        assert_eq!(
            all.map(|votes| is_decided(votes, 2)),
            [false, false, true, true, true]
        );
    }

    #[test]
    fn an_account_is_lost_until_most_hosts_have_it_again() {
        let known = member_of(&[1, 2]);
        let lost = account(&[None, None, Some(&known)], Some(&known), 2);
        assert!(lost.as_ref().is_some_and(|it| it.is_lost));
        assert_eq!(account(&[None, Some(&known)], lost.as_ref(), 2), lost);
        assert_eq!(
            account(&[Some(&known), Some(&known)], lost.as_ref(), 2),
            Some(known)
        );
    }
}
