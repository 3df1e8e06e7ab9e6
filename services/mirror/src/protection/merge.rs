//! Decides the protections of a target. An item that the mirror has set follows the source. Any other only gets stronger.

use ozone_client::proto::CarriedSettings;
use ozone_client::wire::settings::{
    BucketSetting, DefaultRetention, Encryption, ObjectLock, Ownership, PublicAccessBlock, Setting,
    SettingKind, Versioning,
};
use prost::Message;
use sha2::{Digest, Sha256};

use super::{Protection, Protections, SETTINGS};

/// The most statements and prefix ACLs that a target records. Its state must hold two such lists during a change.
const MAX_RULES: usize = 160;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Before the data of a round: adds restrictions, and removes grants.
    Tighten,
    /// After the data: also the reverse.
    Relax,
}

pub(super) fn digest(item: &impl Message) -> u64 {
    let hash = Sha256::digest(item.encode_to_vec());
    hash.iter()
        .fold(0, |all, byte| (all << 8) | u64::from(*byte))
}

pub(super) struct Merge<'a> {
    pub(super) source: &'a Protections,
    pub(super) target: &'a Protections,
    pub(super) carried: &'a CarriedSettings,
    pub(super) waived: &'a [Protection],
    pub(super) step: Step,
}

impl Merge<'_> {
    /// Returns the protections that the target should have, and the record of those that came from the source.
    pub(super) fn decide(&self) -> (Protections, CarriedSettings) {
        let (mut wanted, mut record) = (self.target.clone(), CarriedSettings::default());
        wanted.settings.clear();
        for (kind, protection) in SETTINGS {
            let (own, source) = (self.target.setting(kind), self.source.setting(kind));
            let follows =
                own.is_none_or(|it| self.is_carried(it) || *it == ObjectLock::default().into());
            let is_permanent = matches!(kind, SettingKind::Versioning | SettingKind::ObjectLock);
            let value = match (own, source) {
                _ if self.waived.contains(&protection) => own.cloned(),
                (_, None) if is_permanent => own.cloned(),
                _ if follows && (self.step == Step::Relax || kind == SettingKind::ObjectLock) => {
                    source.cloned()
                }
                (Some(own), Some(source)) if follows => Some(stronger(source, own)),
                (Some(own), Some(source)) => Some(stronger(own, source)),
                _ => own.or(source).cloned(),
            };
            record.has_own_retention |=
                kind == SettingKind::ObjectLock && !follows && value.as_ref() != source;
            record
                .restrictions
                .extend(value.iter().filter(|_| follows).map(digest));
            wanted.settings.extend(value);
        }
        match self.waived.contains(&Protection::Policy) {
            true => record.grants.clone_from(&self.carried.grants),
            false => self.decide_rules(&mut wanted, &mut record),
        }
        (wanted, record)
    }

    fn is_carried(&self, restriction: &impl Message) -> bool {
        self.carried.restrictions.contains(&digest(restriction))
    }

    fn decide_rules(&self, wanted: &mut Protections, record: &mut CarriedSettings) {
        let (source, target) = (self.source, self.target);
        wanted.grants = self.grants(
            &source.grants,
            &target.grants,
            |it| source.grants.contains(it),
            record,
        );
        wanted.grants.sort_unstable();
        // A new prefix can narrow the grant of a shorter one, so the old ones count only together.
        let is_current = |_: &_| source.prefixes == target.prefixes;
        wanted.prefixes = self.grants(&source.prefixes, &target.prefixes, is_current, record);
        wanted.prefixes.sort_by(|a, b| a.prefix.cmp(&b.prefix));

        wanted
            .denials
            .retain(|it| self.step == Step::Tighten || !self.is_carried(it));
        wanted.denials.extend_from_slice(&source.denials);
        wanted.denials.sort_unstable();
        wanted.denials.dedup();
        let carried = wanted
            .denials
            .iter()
            .filter(|it| self.is_carried(*it) || !target.denials.contains(it));
        // A Deny without a record stays for good, which is safe.
        record.restrictions.extend(
            carried
                .take(MAX_RULES.saturating_sub(record.grants.len()))
                .map(digest),
        );
    }

    /// A target with grants of its own gets no new ones: its operator may have narrowed them.
    fn grants<T: Message + Clone + PartialEq>(
        &self,
        source: &[T],
        target: &[T],
        stays: impl Fn(&T) -> bool,
        record: &mut CarriedSettings,
    ) -> Vec<T> {
        let is_recorded = |it: &T| self.carried.grants.contains(&digest(it));
        let (mut carried, mut own): (Vec<T>, Vec<T>) =
            target.iter().cloned().partition(is_recorded);
        let has_room = self.source.grants.len() + self.source.prefixes.len() <= MAX_RULES;
        if self.step == Step::Relax && has_room && own.iter().all(|it| source.contains(it)) {
            (carried, own) = (source.to_vec(), Vec::new());
        } else {
            carried.retain(stays);
        }
        record.grants.extend(carried.iter().map(digest));
        [own, carried].concat()
    }
}

/// Returns the protections that are weaker in `wanted`. New grants count only if the target `had_grants`, that is, if a
/// round could have brought them.
pub(super) fn weakened(
    target: &Protections,
    wanted: &Protections,
    had_grants: bool,
) -> Vec<Protection> {
    let mut names = Vec::new();
    for (kind, name) in SETTINGS {
        if let Some(own) = target.setting(kind)
            && wanted
                .setting(kind)
                .is_none_or(|it| stronger(it, own) != *it)
        {
            names.push(name);
        }
    }
    let grants_more = wanted.grants.iter().any(|it| !target.grants.contains(it))
        || (wanted.prefixes != target.prefixes && !wanted.prefixes.is_empty());
    if (had_grants && grants_more) || target.denials.iter().any(|it| !wanted.denials.contains(it)) {
        names.push(Protection::Policy);
    }
    names
}

/// Returns `now` with the restrictions of `earlier` too, and with only the grants that both have.
pub(super) fn strictest(mut now: Protections, earlier: &Protections) -> Protections {
    for (kind, _) in SETTINGS {
        if let Some(old) = earlier.setting(kind) {
            match now.settings.iter().position(|it| it.kind() == kind) {
                Some(at) => now.settings[at] = stronger(&now.settings[at], old),
                None => now.settings.push(old.clone()),
            }
        }
    }
    now.denials.extend_from_slice(&earlier.denials);
    now.denials.sort_unstable();
    now.denials.dedup();
    now.grants.retain(|it| earlier.grants.contains(it));
    // A prefix can narrow the grant of a shorter one, so they count only together.
    if now.prefixes != earlier.prefixes {
        now.prefixes.clear();
    }
    now
}

/// Returns a setting that is as strong as both. Of two keys, it has that of `first`.
fn stronger(first: &BucketSetting, second: &BucketSetting) -> BucketSetting {
    match first.setting.as_ref().zip(second.setting.as_ref()) {
        Some((Setting::PublicAccessBlock(a), Setting::PublicAccessBlock(b))) => PublicAccessBlock {
            block_public_acls: a.block_public_acls || b.block_public_acls,
            ignore_public_acls: a.ignore_public_acls || b.ignore_public_acls,
            block_public_policy: a.block_public_policy || b.block_public_policy,
            restrict_public_buckets: a.restrict_public_buckets || b.restrict_public_buckets,
        }
        .into(),
        Some((Setting::Ownership(a), Setting::Ownership(b))) => Ownership {
            rule: a.rule.max(b.rule),
        }
        .into(),
        Some((Setting::Versioning(a), Setting::Versioning(b))) => Versioning {
            enabled: a.enabled || b.enabled,
        }
        .into(),
        Some((Setting::Encryption(a), Setting::Encryption(b))) => Encryption {
            blocks_customer_keys: a.blocks_customer_keys.max(b.blocks_customer_keys),
            ..a.clone()
        }
        .into(),
        Some((Setting::ObjectLock(a), Setting::ObjectLock(b))) => {
            let both = || a.default_retention.into_iter().chain(b.default_retention);
            let longest = both().max_by_key(|it| u64::from(it.days) + u64::from(it.years) * 366);
            let mode = both().map(|it| it.mode).max().unwrap_or_default();
            ObjectLock {
                default_retention: longest.map(|it| DefaultRetention { mode, ..it }),
            }
            .into()
        }
        _ => first.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protections(ignores_acls: bool, denials: &[&str], grants: &[&str]) -> Protections {
        let block = PublicAccessBlock {
            ignore_public_acls: ignores_acls,
            ..Default::default()
        };
        let [denials, grants] =
            [denials, grants].map(|all| all.iter().map(|it| (*it).to_owned()).collect());
        Protections {
            settings: vec![block.into()],
            denials,
            grants,
            ..Default::default()
        }
    }

    fn after(
        step: Step,
        source: &Protections,
        (target, carried): &(Protections, CarriedSettings),
    ) -> (Protections, CarriedSettings) {
        Merge {
            source,
            target,
            carried,
            waived: &[],
            step,
        }
        .decide()
    }

    #[test]
    fn restrictions_precede_the_data_and_grants_follow_it() {
        let (first, second) = (
            protections(true, &["a"], &["x"]),
            protections(false, &["b"], &["y"]),
        );
        let state = after(Step::Tighten, &first, &Default::default());
        assert_eq!(state.0, protections(true, &["a"], &[]));
        let state = after(Step::Relax, &first, &state);
        assert_eq!(state.0, first);
        let state = after(Step::Tighten, &second, &state);
        assert_eq!(state.0, protections(true, &["a", "b"], &[]));
        assert_eq!(after(Step::Relax, &second, &state).0, second);
    }

    #[test]
    fn the_strictest_protections_have_all_restrictions_and_the_common_grants() {
        let earlier = protections(true, &["a"], &["x", "y"]);
        assert_eq!(strictest(earlier.clone(), &earlier), earlier);
        assert_eq!(
            strictest(protections(false, &["b"], &["y", "z"]), &earlier),
            protections(true, &["a", "b"], &["y"])
        );
        assert_eq!(
            strictest(Protections::default(), &earlier),
            protections(true, &["a"], &[])
        );
    }

    #[test]
    fn the_settings_of_the_target_outlast_equal_ones_of_the_source() {
        let own = protections(true, &["a"], &["narrow"]);
        let state = after(
            Step::Relax,
            &protections(true, &["a", "b"], &["wide"]),
            &(own.clone(), CarriedSettings::default()),
        );
        assert_eq!(state.0, protections(true, &["a", "b"], &["narrow"]));
        assert_eq!(after(Step::Relax, &Protections::default(), &state).0, own);
    }
}
