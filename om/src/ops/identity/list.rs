//! ListIdentities: groups with their members, and named policies with their holders.

use ozone_kv::Keys;
use ozone_proto::identity::holder::Kind as HolderKind;
use ozone_proto::identity::list_identities_request::Kind;
use ozone_proto::identity::{
    Group, Holder, ListIdentitiesRequest, ListIdentitiesResponse, NamedPolicy,
};
use ozone_tables::GroupKey;

use crate::access::identities::{self, Person};
use crate::access::is_about;
use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, ReadOperation, Rights, RowBound, Services, Targets, Verb};
use crate::state::limits;
use crate::store::rows::Rows;
use crate::tables;

const MAX_GROUPS: usize = 1000;
/// A document may have 20 KiB.
const MAX_POLICIES: usize = 50;

impl Operation for ListIdentitiesRequest {
    type Reply = ListIdentitiesResponse;
    const VERB: Verb = Verb {
        services: Services::Recon,
        ..Verb::read(Access::ByMessage, RowBound::Limited)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: match self.kind() == Kind::Policies && !self.bucket.is_empty() {
                true => Access::BucketOwner {
                    volume: &self.volume,
                    bucket: &self.bucket,
                    action: "see its policies",
                },
                false => Access::Admin,
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl ReadOperation for ListIdentitiesRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        [&self.name, &self.start, &self.bucket]
            .into_iter()
            .try_for_each(|it| limits::check_label(it))?;
        match self.kind() {
            Kind::Groups if self.name.is_empty() => groups(&self.start, rows),
            Kind::Groups => Ok(ListIdentitiesResponse {
                groups: Vec::from_iter(group(&self.name, rows)?),
                ..Default::default()
            }),
            Kind::Policies => policies(self, rows),
        }
    }
}

fn groups(start: &str, rows: &impl Rows) -> Result<ListIdentitiesResponse> {
    let keys = Keys::<GroupKey>::all().after_name(start.as_bytes());
    let found = tables::GROUP.scan(rows, &keys, MAX_GROUPS + 1)?;
    let more = found.len() > MAX_GROUPS;
    let groups = found.into_iter().take(MAX_GROUPS).map(|(key, row)| Group {
        name: key.name(),
        row: Some(row),
        members: Vec::new(),
    });
    Ok(ListIdentitiesResponse {
        groups: groups.collect(),
        more,
        ..Default::default()
    })
}

fn group(name: &str, rows: &impl Rows) -> Result<Option<Group>> {
    let Some(row) = identities::group(rows, name)? else {
        return Ok(None);
    };
    let mut members = Vec::new();
    tables::USER.for_each(rows, Keys::all(), |key, _| {
        let person = Person::read(rows, &key.name(), None)?;
        members.extend(
            person
                .groups
                .iter()
                .any(|it| it == name)
                .then_some(person.name),
        );
        Ok(())
    })?;
    Ok(Some(Group {
        name: name.to_owned(),
        row: Some(row),
        members,
    }))
}

fn policies(request: &ListIdentitiesRequest, rows: &impl Rows) -> Result<ListIdentitiesResponse> {
    let (mut policies, mut more, bucket) = (Vec::new(), false, &request.bucket);
    tables::POLICY.for_each(rows, Keys::all(), |key, mut row| {
        let name = key.name();
        let policy = row.policy.take().unwrap_or_default();
        // A resource such as `${aws:username}/*` is about each bucket for some user.
        let is_wanted = name > request.start
            && (request.name.is_empty() || name == request.name)
            && (bucket.is_empty()
                || (row.volume == request.volume && is_about(&policy, bucket, bucket)));
        if is_wanted && policies.len() == MAX_POLICIES {
            more = true;
        } else if is_wanted {
            // The owner of a bucket must not learn the rules of other buckets.
            if !bucket.is_empty() {
                row.document.clear();
            }
            policies.push(NamedPolicy {
                name,
                row: Some(row),
                holders: Vec::new(),
            });
        }
        Ok(())
    })?;
    let mut add = |holder: Holder, names: &[String]| {
        for policy in policies.iter_mut().filter(|it| names.contains(&it.name)) {
            policy.holders.push(holder.clone());
        }
    };
    tables::GROUP.for_each(rows, Keys::all(), |key, row| {
        add(Holder::new(HolderKind::Group, &key.name()), &row.policies);
        Ok(())
    })?;
    tables::USER.for_each(rows, Keys::all(), |key, row| {
        let kind = if row.is_role {
            HolderKind::Role
        } else {
            HolderKind::User
        };
        add(Holder::new(kind, &key.name()), &row.policies);
        Ok(())
    })?;
    Ok(ListIdentitiesResponse {
        policies,
        more,
        ..Default::default()
    })
}
