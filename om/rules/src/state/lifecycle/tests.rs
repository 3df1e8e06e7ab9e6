use super::*;

fn schedule(rules: Vec<LifecycleRule>) -> Schedule {
    Schedule {
        rules,
        day_ms: DAY_MS,
        keeps_versions: false,
    }
}

fn days(days: u32) -> Option<Due> {
    Some(Due {
        days,
        ..Default::default()
    })
}

/// A file that was created at noon of day 10, with a modification time of day 0.
fn file(size: u64) -> InodeRow {
    InodeRow {
        kind: InodeKind::File.into(),
        size,
        btime_ns: 21 * DAY_MS / 2 * 1_000_000,
        ..Default::default()
    }
}

#[test]
fn actions_are_due_at_the_midnight_after_their_age_and_expiry_goes_first() {
    let rules = schedule(vec![LifecycleRule {
        transition: days(1),
        expiration: days(3),
        ..Default::default()
    }]);
    let at = |size, wall_ms| {
        rules.action(
            "k",
            &file(size),
            Rank::Current { ancestors_ms: 0 },
            Moment {
                wall_ms,
                uptime_ms: 0,
            },
        )
    };
    assert_eq!(at(1 << 20, 12 * DAY_MS - 1), None);
    assert_eq!(
        at(1 << 20, 12 * DAY_MS),
        Some(Action::Transition(Redundancy::ErasureCoded(SCHEME).into()))
    );
    assert_eq!(at(MIN_TRANSITION_BYTES - 1, 14 * DAY_MS - 1), None);
    assert_eq!(at(1 << 20, 14 * DAY_MS), Some(Action::Expire));
}

#[test]
fn a_pass_scans_each_key_once_and_none_for_a_rule_about_uploads() {
    let rule = |prefix: &str, expiration| LifecycleRule {
        filter: Some(LifecycleFilter {
            prefix: Some(prefix.to_owned()),
            ..Default::default()
        }),
        expiration,
        upload_days: Some(1),
        ..Default::default()
    };
    let rules = vec![
        rule("b", days(1)),
        rule("a/x", days(1)),
        rule("", None),
        rule("a/", days(1)),
    ];
    assert_eq!(schedule(rules).prefixes(), ["a/", "b"]);
}
