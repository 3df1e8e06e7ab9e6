// The list and the changes of `ozone user`.

import { useState } from 'preact/hooks';
import { act, read, usePoll } from '../api.ts';
import { flags, number, shell, size } from '../format.ts';
import { link } from '../route.ts';
import type { Reply, Schema } from '../types.ts';
import { ask, show } from '../ui/dialogs.tsx';
import { Badge, Button, Card, type Column, Loaded, PageHead, Pager, Table, TitledCommand } from '../ui/parts.tsx';
import { Limit, NO_LIMIT, asArgument, quotaFields, spaceLimit } from './people.tsx';

type User = Schema<'UserInfo'>;

const keyPair = (kind: string, key?: Schema<'CreatedKey'> | null) =>
  key && (
    <>
      <TitledCommand title={`${kind} key`} text={key.accessKey} />
      <TitledCommand title={`${kind} secret`} text={key.secret ?? ''} />
    </>
  );

const showAdded = (user: string, { bucket, s3Key, consoleKey, hasAccount, needsCertificate }: Schema<'AddedUser'>) =>
  show({
    title: `Added ${user}`,
    text: (
      <>
        <p>
          The bucket is <code>{bucket}</code>.{' '}
          {s3Key || consoleKey ? 'Copy the secrets now. They are shown only once.' : 'The user has keys already.'}
        </p>
        {keyPair('S3', s3Key)}
        {keyPair('Console', consoleKey)}
        {needsCertificate && <TitledCommand title="For a certificate, run as root on a manager" text={shell`ozone user add ${user}`} />}
        {!hasAccount && (
          <p class="obstacle">
            For mounts, create the account {user} with the same uid on all managers and clients, and add the user again after a minute.
          </p>
        )}
      </>
    ),
  });

const add = () =>
  ask({
    title: 'Add a user',
    text: 'The user gets a private bucket, and keys for S3 and this console.',
    fields: [
      { name: 'user', label: 'Name', hint: 'To use mounts, this must be the name of the Unix account.' },
      { name: 'bucket', label: 'Bucket', optional: true, hint: 'Leave empty to use the name of the user.' },
    ],
    command: ({ user, bucket }) => shell`ozone user add ${user.trim()}` + flags({ bucket: bucket.trim() }),
    confirm: 'Add',
    run: async ({ user, bucket }) =>
      showAdded(user.trim(), await act({ action: 'addUser', user: user.trim(), bucket: bucket.trim() || null })),
  });

const enable = ({ name }: User) =>
  ask({
    title: `Enable ${name}`,
    text: 'The keys and certificates of the user work again.',
    command: () => shell`ozone user enable ${name}`,
    confirm: 'Enable',
    run: () => act({ action: 'setUser', user: name, disabled: false }).then(() => `Enabled ${name}.`),
  });

function MadeKeys({ user }: { user: string }) {
  const columns: Column<Reply<'people/keys'>[number]>[] = [
    ['Key', (key) => <code>{key.accessKey}</code>],
    ['User', (key) => key.user],
  ];
  return (
    <Loaded of={usePoll('people/keys', { user, madeForOthers: true }, 10_000)}>
      {(keys) => <Table compact columns={columns} rows={keys} rowKey={(key) => key.accessKey} empty="The user has created none." />}
    </Loaded>
  );
}

async function deleteMadeKeys(user: string) {
  // A reply has only a part of many keys.
  for (let keys; (keys = await read('people/keys', { user, madeForOthers: true })).length;) {
    for (const key of keys) await act({ action: 'deleteKey', user: key.user, key: key.accessKey });
  }
}

const disable = ({ name }: User) =>
  ask({
    title: `Disable ${name}`,
    text: (
      <>
        <p>The user is blocked on all interfaces. The data, access keys and certificates are not deleted.</p>
        <p>The user may know the secrets of the access keys that they created for other users:</p>
        <MadeKeys user={name} />
      </>
    ),
    fields: [{ name: 'revoke', label: 'Delete these keys', type: 'checkbox', optional: true }],
    command: ({ revoke }) => shell`ozone user disable ${name}` + (revoke ? ' --revoke-made-keys' : ''),
    confirm: 'Disable',
    danger: true,
    run: async ({ revoke }) => {
      await act({ action: 'setUser', user: name, disabled: true });
      if (revoke) await deleteMadeKeys(name);
      return `Disabled ${name}.`;
    },
  });

const switchVerb = (user: User) => (user.isDisabled ? 'Enable' : 'Disable');

const editQuota = (user: User) =>
  ask({
    title: `Quota of ${user.name}`,
    text: 'The quota applies to all buckets that the user owns, taken together.',
    fields: quotaFields(user, 'Files and directories'),
    command: ({ space, names }) => shell`ozone user quota ${user.name} --space ${asArgument(space) || 'none'} --names ${names || 'none'}`,
    confirm: 'Save',
    run: async ({ space, names }) => {
      await act({ action: 'setUser', user: user.name, space: spaceLimit(space), names: Number(names) || NO_LIMIT });
      return `Saved the quota of ${user.name}.`;
    },
  });

function state({ isDisabled, isAdministrator }: User) {
  if (isDisabled) return <Badge tone="warning">Disabled</Badge>;
  return isAdministrator ? <Badge tone="notice">Administrator</Badge> : <Badge tone="healthy">Enabled</Badge>;
}

const noLimit = () => <span class="muted">No limit</span>;
const USERS: Column<User>[] = [
  ['User', (user) => <strong>{user.name}</strong>],
  ['State', state],
  ['Bucket', ({ bucket }) => (bucket ? <a href={link('browse', { path: bucket })}>{bucket}</a> : '–')],
  ['S3 keys', (user) => number(user.s3Keys), 'number'],
  ['Console keys', (user) => number(user.consoleKeys), 'number'],
  ['Certificates', (user) => number(user.certificates), 'number'],
  ['Space', ({ space, spaceQuota }) => (space == null ? noLimit() : <Limit used={space} limit={spaceQuota} format={size} />)],
  ['Names', ({ names, namesQuota }) => (names == null ? noLimit() : <Limit used={names} limit={namesQuota} format={number} />)],
  [
    'Actions',
    (user) => (
      <div class="buttons">
        {(user.isDisabled || !user.isAdministrator) && (
          <Button kind="small" aria-label={`${switchVerb(user)} ${user.name}`} onClick={() => (user.isDisabled ? enable : disable)(user)}>
            {switchVerb(user)}
          </Button>
        )}
        <Button kind="small" aria-label={`Quota of ${user.name}`} onClick={() => editQuota(user)}>
          Quota
        </Button>
      </div>
    ),
    'actions',
  ],
];

export function Users() {
  const [starts, setStarts] = useState<string[]>([]);
  const page = usePoll('users', { after: starts.at(-1) }, 10_000);
  return (
    <>
      <PageHead title="Users" note="Everyone who was added, or has an access key or a certificate.">
        <Button icon="plus" kind="primary" onClick={add}>
          Add a user
        </Button>
      </PageHead>
      <Card title="Users and quotas">
        <Loaded of={page}>
          {({ users }) => <Table columns={USERS} rows={users} rowKey={(user) => user.name} empty="No users yet." />}
        </Loaded>
        <Pager starts={starts} next={page.data?.next} onChange={setStarts} />
      </Card>
    </>
  );
}
