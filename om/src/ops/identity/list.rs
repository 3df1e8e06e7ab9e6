//! ListIdentities: groups with their members, named policies with their holders, and the grants of a bucket.

use ozone_kv::Keys;
use ozone_om_schema::GroupKey;
use ozone_proto::identity::holder::Kind as HolderKind;
use ozone_proto::identity::list_identities_request::Kind;
use ozone_proto::identity::{
    Group, Holder, ListIdentitiesRequest, ListIdentitiesResponse, NamedPolicy,
};
use ozone_proto::namespace::KeyRef;

use super::grants;
use crate::access::identities::{self, Person};
use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{Operation, ReadOperation, Rights, RowBound, Services, Targets, Verb};
use crate::replica::Replica;
use crate::state::limits;
use crate::state::principal::Principal;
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
            access: match self.kind() == Kind::Grants && !self.bucket.is_empty() {
                true => Access::BucketOwner {
                    volume: &self.volume,
                    bucket: &self.bucket,
                    action: "see its grants",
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
            Kind::Grants => Ok(ListIdentitiesResponse::default()),
        }
    }

    /// Grants need the names of the hosts' ids, and the administrators.
    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        _: Option<&Principal>,
    ) -> Result<()> {
        if self.kind() == Kind::Grants {
            let bucket = KeyRef {
                volume: self.volume.clone(),
                bucket: self.bucket.clone(),
                key: String::new(),
            };
            (reply.grants, reply.more) = Box::pin(grants::list(bucket, replica)).await?;
        }
        Ok(())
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
    let (mut policies, mut more) = (Vec::new(), false);
    tables::POLICY.for_each(rows, Keys::all(), |key, mut row| {
        let name = key.name();
        row.policy = None;
        let is_wanted = name > request.start && (request.name.is_empty() || name == request.name);
        if is_wanted && policies.len() == MAX_POLICIES {
            more = true;
        } else if is_wanted {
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
