//! The settings of buckets, and the conversions between their messages and [`BucketSetting`].

pub use self::bucket_setting::Setting;
pub use crate::generated::ozone::settings::*;
use crate::namespace::BucketRow;

/// The message of one kind of setting.
pub trait TypedSetting: Into<BucketSetting> + Clone {
    /// The kind that requests name.
    const KIND: SettingKind;

    /// Returns the message in `setting`, unless that is of another kind.
    fn of(setting: &BucketSetting) -> Option<&Self>;

    /// Returns the first setting of this kind.
    fn find(settings: &[BucketSetting]) -> Option<&Self> {
        settings.iter().find_map(Self::of)
    }
}

macro_rules! settings {
    ($($kind:ident $(in $field:ident)?,)*) => {
        $(
            impl From<$kind> for BucketSetting {
                fn from(value: $kind) -> Self {
                    Self { setting: Some(Setting::$kind(value)) }
                }
            }

            impl TypedSetting for $kind {
                const KIND: SettingKind = SettingKind::$kind;

                fn of(setting: &BucketSetting) -> Option<&Self> {
                    match &setting.setting {
                        Some(Setting::$kind(value)) => Some(value),
                        _ => None,
                    }
                }
            }
        )*

        impl BucketSetting {
            /// Returns `Unknown` for a setting of a later release.
            pub fn kind(&self) -> SettingKind {
                match self.setting {
                    $(Some(Setting::$kind(_)) => SettingKind::$kind,)*
                    None => SettingKind::Unknown,
                }
            }
        }

        impl BucketRow {
            /// Returns the settings that the row itself holds.
            pub fn settings(&self) -> Vec<BucketSetting> {
                let mut settings = Vec::new();
                $($(settings.extend(self.$field.iter().cloned().map(BucketSetting::from));)?)*
                settings
            }

            /// Sets or removes a setting, unless it is one of [`SettingKind::SEPARATE`].
            pub fn set_setting(&mut self, kind: SettingKind, value: Option<&BucketSetting>) {
                $($(if kind == SettingKind::$kind {
                    self.$field = value.and_then(<$kind as TypedSetting>::of).cloned();
                })?)*
            }
        }
    };
}

settings! {
    Versioning in versioning,
    ObjectLock in object_lock,
    Encryption in encryption,
    PublicAccessBlock in public_access_block,
    Undelete in undelete,
    Ownership in ownership,
    Journal in journal,
    Lifecycle,
    Cors,
    Notifications,
    Tags,
    SnapshotSchedule,
}

impl Journal {
    /// Returns the setting of a bucket, with the defaults filled in. Names are personal data, so GDPR buckets must opt in.
    pub fn in_effect(setting: Option<Self>, is_gdpr: bool) -> Self {
        let or = |value, default| if value == 0 { default } else { value };
        let set = setting.unwrap_or_default();
        Self {
            max_age_ms: or(set.max_age_ms, 7 * 86_400_000),
            max_bytes: or(set.max_bytes, 64 << 20),
            is_off: setting.map_or(is_gdpr, |it| it.is_off),
        }
    }
}

impl SettingKind {
    /// The settings that have rows of their own, because they are large and most requests do not need them.
    pub const SEPARATE: [Self; 5] = [
        Self::Lifecycle,
        Self::Cors,
        Self::Notifications,
        Self::Tags,
        Self::SnapshotSchedule,
    ];
}
