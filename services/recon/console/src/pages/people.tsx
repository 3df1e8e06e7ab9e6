// Users, groups, S3 keys, and the quotas and policies of buckets.

import { useState } from 'preact/hooks';
import { act, session, usePoll } from '../api.ts';
import { type Format, exactSize, moment, number, parseSize, quoted, shell, size } from '../format.ts';
import { link } from '../route.ts';
import type { Reply, Schema } from '../types.ts';
import { type FieldProps, ask, show } from '../ui/dialogs.tsx';
import { Button, Card, type Column, Command, Empty, Loaded, Meter, PageHead, Table } from '../ui/parts.tsx';
import { editPolicy } from './browse/settings/actions.tsx';

type Limits = Reply<'people/buckets'>[number];

export const NO_LIMIT = -1;
const isBucket = (path: string) => path.lastIndexOf('/') > 0;

const showSecret = (user: string, { accessKey, secret }: Schema<'CreatedKey'>) =>
  show({
    title: `New key of ${user}`,
    text: (
      <>
        <p>Copy the secret now. It is shown only once.</p>
        <div class="field">
          <small class="muted">Access key</small>
          <Command text={accessKey} label="Copy the access key" />
        </div>
        <div class="field">
          <small class="muted">Secret</small>
          <Command text={secret ?? ''} label="Copy the secret" />
        </div>
      </>
    ),
  });

const createKey = (owner: string, onCreated: (user: string) => void) =>
  ask({
    title: 'Create a key',
    text: 'An access key lets S3 clients and this console act with the permissions of its user.',
    fields: [{ name: 'user', label: 'User', value: owner }],
    command: ({ user }) => shell`ozone s3 createkey -u ${user}`,
    confirm: 'Create',
    run: async ({ user }) => {
      showSecret(user, await act({ action: 'createKey', user }));
      onCreated(user);
    },
  });

const deleteKey = (user: string, key: string) =>
  ask({
    title: 'Delete the key',
    text: `Clients and console sessions that use ${key} lose their access.`,
    command: () => shell`ozone s3 deletekey -u ${user} ${key}`,
    confirm: 'Delete',
    danger: true,
    run: () => act({ action: 'deleteKey', user, key }).then(() => 'Deleted the key.'),
  });

/** The commands take only whole numbers. */
export function asArgument(space: string) {
  try {
    return exactSize(parseSize(space)).replace(/[ i]/g, '');
  } catch {
    // The text is empty, or not complete yet.
    return space.trim();
  }
}

function quotaCommands(path: string, { space, names }: Record<string, string>) {
  const start = `ozone sh ${isBucket(path) ? 'bucket' : 'volume'}`;
  const line = (option: string, value: string) =>
    `${start} ${value ? shell`setquota ${option} ${value}` : `clrquota ${option}`} ${quoted(path)}`;
  return `${line('--space-quota', asArgument(space))}\n${line('--namespace-quota', names)}`;
}

export const spaceLimit = (text: string) => (text.trim() ? parseSize(text) : NO_LIMIT);
export const quotaFields = ({ spaceQuota, namesQuota }: Pick<Limits, 'spaceQuota' | 'namesQuota'>, namesLabel: string): FieldProps[] => [
  {
    name: 'space',
    label: 'Space',
    value: spaceQuota ? exactSize(spaceQuota) : '',
    optional: true,
    hint: 'For example 500 GiB, counting all copies. Leave empty for no limit.',
  },
  {
    name: 'names',
    label: namesLabel,
    value: namesQuota?.toString(),
    type: 'number',
    min: 1,
    optional: true,
    hint: 'Leave empty for no limit.',
  },
];

const editQuota = ({ path, ...limits }: Limits) =>
  ask({
    title: `Quota of ${path}`,
    fields: quotaFields(limits, isBucket(path) ? 'Files and directories' : 'Buckets'),
    command: (values) => quotaCommands(path, values),
    confirm: 'Save',
    run: async ({ space, names }) => {
      await act({ action: 'setQuota', path, space: spaceLimit(space), names: Number(names) || NO_LIMIT });
      return `Saved the quota of ${path}.`;
    },
  });

export function Limit({ used, limit, format }: { used: number; limit?: number | null; format: Format }) {
  if (limit == null)
    return (
      <span>
        {format(used)} <span class="muted">· no limit</span>
      </span>
    );
  return (
    <div class="limit">
      {format(used)} of {format(limit)}
      <Meter value={used} most={limit} warns />
    </div>
  );
}

const BUCKETS: Column<Limits>[] = [
  [
    'Volume or bucket',
    ({ path }) => (
      <a class={isBucket(path) ? 'nested' : 'strong'} href={link('browse', { path })}>
        {path}
      </a>
    ),
  ],
  ['Owner', (row) => row.owner],
  ['Space', (row) => <Limit used={row.space} limit={row.spaceQuota} format={size} />],
  ['Names', (row) => <Limit used={row.names} limit={row.namesQuota} format={number} />],
  [
    'Actions',
    (row) => (
      <div class="buttons">
        {isBucket(row.path) && (
          <Button kind="small" aria-label={`Policy of ${row.path}`} onClick={() => editPolicy(row.path)}>
            Policy
          </Button>
        )}
        <Button kind="small" aria-label={`Quota of ${row.path}`} onClick={() => editQuota(row)}>
          Quota
        </Button>
      </div>
    ),
    'actions',
  ],
];
const USAGE: Column<Schema<'Owner'>>[] = [
  ['Files', (row) => number(row.files), 'number'],
  ['Size', (row) => size(row.logical), 'number'],
  ['With copies', (row) => size(row.withCopies), 'number minor'],
];
const USERS: Column<Schema<'User'>>[] = [
  ['User', (row) => <strong>{row.name}</strong>],
  ['Groups', (row) => row.groups.join(', ') || '–', 'minor'],
  ...USAGE,
];
const GROUPS: Column<Schema<'Owner'>>[] = [['Group', (row) => <strong>{row.name}</strong>], ...USAGE];

function Keys({ users }: { users: Schema<'User'>[] }) {
  const visitor = session.use();
  const [user, setUser] = useState(visitor?.user ?? '');
  const keys = usePoll(user && 'people/keys', { user }, 10_000);
  const columns: Column<Reply<'people/keys'>[number]>[] = [
    ['Access key', (key) => <code>{key.accessKey}</code>],
    ['Name', (key) => key.name ?? '–'],
    [
      'Scope',
      ({ accessKey, policy }) =>
        policy ? (
          <Button
            kind="small"
            onClick={() => show({ title: `Policy of ${accessKey}`, text: <Command text={policy} label="Copy the policy" /> })}
          >
            Restricted by a policy
          </Button>
        ) : (
          'All permissions of the user'
        ),
    ],
    ['Created', (key) => moment(key.created) + (key.creator ? ` by ${key.creator}` : ''), 'minor'],
    ['Expires', (key) => (key.expires ? moment(key.expires) : 'Never'), 'minor'],
    ['Last used', (key) => moment(key.lastUsed), 'minor'],
    [
      'Actions',
      ({ accessKey }) => (
        <Button kind="small" aria-label={`Delete ${accessKey}`} onClick={() => deleteKey(user, accessKey)}>
          Delete
        </Button>
      ),
      'actions',
    ],
  ];
  const tools = (
    <>
      {visitor?.administrator && (
        <label class="inline">
          User{' '}
          <input
            list="users"
            size={12}
            defaultValue={user}
            key={user}
            onChange={({ currentTarget }) => setUser(currentTarget.value.trim())}
          />
        </label>
      )}
      <datalist id="users">
        {users.map(({ name }) => (
          <option value={name} />
        ))}
      </datalist>
      <Button icon="plus" kind="small" onClick={() => createKey(user, setUser)}>
        Create a key
      </Button>
    </>
  );
  return (
    <Card title="S3 keys" tools={tools}>
      {!user && <Empty>{visitor?.user ? 'Enter a user.' : 'Sign in to see keys.'}</Empty>}
      {user && (
        <Loaded of={keys}>
          {(rows) => <Table columns={columns} rows={rows} rowKey={(key) => key.accessKey} empty={`${user} has no keys.`} />}
        </Loaded>
      )}
    </Card>
  );
}

export function People() {
  const [people, buckets] = [usePoll('people', {}, 5000), usePoll('people/buckets', {}, 10_000)];
  const largestFirst = <Row extends Schema<'Owner'>>(rows: Row[]) => rows.toSorted((a, b) => b.logical - a.logical);
  return (
    <>
      <PageHead title="People" note="The owners of files, their access keys, and the quotas and permissions of their buckets." />
      <div class="columns two">
        <Card title="Users">
          <Loaded of={people}>
            {({ users }) => (
              <Table compact columns={USERS} rows={largestFirst(users)} rowKey={(it) => it.name} empty="No user owns a file yet." />
            )}
          </Loaded>
        </Card>
        <Card title="Groups">
          <Loaded of={people}>
            {({ groups }) => (
              <Table compact columns={GROUPS} rows={largestFirst(groups)} rowKey={(it) => it.name} empty="No group owns a file yet." />
            )}
          </Loaded>
        </Card>
      </div>
      <Keys users={people.data?.users ?? []} />
      <Card title="Quotas and policies">
        <Loaded of={buckets}>{(rows) => <Table columns={BUCKETS} rows={rows} rowKey={(row) => row.path} empty="No volumes yet." />}</Loaded>
      </Card>
    </>
  );
}
