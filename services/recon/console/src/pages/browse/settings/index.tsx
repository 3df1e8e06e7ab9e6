// The settings and the mirrors of a bucket.

import { usePoll } from '../../../api.ts';
import { counted, moment, sentence, shell, size, words } from '../../../format.ts';
import { link } from '../../../route.ts';
import { Badge, Button, Card, type Column, Command, Empty, Figures, Table } from '../../../ui/parts.tsx';
import { useRights } from '../rights.ts';
import {
  type Bucket,
  DEFAULT,
  editEncryption,
  editLock,
  editPolicy,
  editRedundancy,
  editSchedule,
  editVersioning,
  redundancyName,
} from './actions.tsx';
import { Lifecycle } from './lifecycle.tsx';

type Props = { path: string; bucket: Bucket };
type Row = [name: string, value: string, edit?: false | ((path: string, bucket: Bucket) => void)];

const HIDDEN = 'You may not see this';
const listed = (...parts: unknown[]) => parts.filter(Boolean).join(' · ');

/** The settings that differ from those of a plain bucket. */
export function Traits({ bucket }: { bucket: Bucket }) {
  const traits = [
    bucket.redundancy && redundancyName(bucket.redundancy),
    (bucket.encryptionKey || bucket.isGdpr) && 'Encrypted',
    bucket.versioning && 'Versioned',
    bucket.objectLock && 'Object lock',
    bucket.lifecycle?.some((rule) => rule.enabled) && 'Lifecycle',
    bucket.schedule && 'Scheduled snapshots',
    bucket.incomingMirror && bucket.incomingMirror.phase !== 'FAILED_OVER' && 'Mirror target',
    bucket.outgoingMirrors?.length && 'Mirror source',
  ];
  return (
    <>
      {traits.filter(Boolean).map((text) => (
        <Badge>{text}</Badge>
      ))}
    </>
  );
}

function lockText({ objectLock, retention }: Bucket) {
  if (!retention) return objectLock ? 'On, without a default retention' : 'Off';
  const { isCompliance, days, years } = retention;
  return `${isCompliance ? 'Compliance' : 'Governance'} for ${years ? counted(years, 'year') : counted(days, 'day')}`;
}

function scheduleText({ schedule, mayReadSchedule }: Bucket) {
  if (!schedule) return mayReadSchedule ? 'None' : HIDDEN;
  const { every, keep, hourly, daily, weekly, hold } = schedule;
  return listed(
    every && `${keep} at intervals of ${every}`,
    hourly && `${hourly} hourly`,
    daily && `${daily} daily`,
    weekly && `${weekly} weekly`,
    hold && `held for ${hold}`,
  );
}

function usePolicyText(path: string) {
  const { data, error } = usePoll('people/policy', { path }, 10_000);
  if (error) return error.status === 403 ? HIDDEN : sentence(error.message);
  if (!data) return 'Loading…';
  return data.document ? (data.isPublic ? 'Public' : 'Set, and not public') : 'None';
}

function Grantees({ path }: { path: string }) {
  const { data, error } = usePoll('people/grantees', { path }, 10_000);
  return (
    <Card
      title="Who may use it"
      note="Administrators also have access, and files can have their own permissions. Use ozone user explain to check a specific case"
    >
      {error && <Empty>{error.status === 403 ? 'Only the owner of the bucket sees this.' : sentence(error.message)}</Empty>}
      {!error && data && (
        <Table
          compact
          columns={[
            ['Who', ({ name }) => <strong>{name}</strong>],
            ['By', ({ rule }) => rule],
            ['Denied despite the grant', ({ refusal }) => (refusal ? sentence(refusal) : '–')],
          ]}
          rows={data.grantees}
          rowKey={(row) => `${data.grantees.indexOf(row)}`}
        />
      )}
      {data?.more && <p class="footnote">The bucket has more grants than this list can show.</p>}
    </Card>
  );
}

function Mirrors({ path, bucket: { incomingMirror: incoming, outgoingMirrors: outgoing } }: Props) {
  return (
    <Card title="Mirror" note={incoming ? `The target of ${incoming.source}` : undefined}>
      {incoming && (
        <Figures
          items={[
            ['State', words(incoming.phase)],
            ['Copy as of', moment(incoming.asOf)],
            ['Skipped', counted(incoming.skipped, 'file')],
          ]}
        />
      )}
      {incoming && <Command text={shell`ozone mirror status ${path}`} />}
      {outgoing?.map(({ id, asOf }) => (
        <p class="footnote">
          The source of the mirror <code>{id}</code>, which holds the snapshot taken on {moment(asOf)}.
        </p>
      ))}
      {!outgoing && <Empty>You may not see whether a mirror copies this bucket.</Empty>}
      {!incoming && outgoing?.length === 0 && (
        <Empty>
          This bucket has no mirror. <code>ozone mirror run</code> starts one.
        </Empty>
      )}
    </Card>
  );
}

export function Settings({ path, bucket }: Props) {
  const { isObjectStore, redundancy, converting, encryptionKey, isGdpr, versioning } = bucket;
  const may = useRights(path);
  const isOwner = may('PutBucketPolicy');
  const unversioned = isObjectStore ? 'Off' : 'Only for object stores: use snapshots';
  const rows: Row[] = [
    ['Layout', isObjectStore ? 'Object store' : 'File system'],
    [
      'Redundancy',
      listed(
        redundancy ? redundancyName(redundancy) : DEFAULT,
        converting != null && `converting ${converting ? size(converting) : 'its files'}`,
      ),
      isOwner && !bucket.link && editRedundancy,
    ],
    ['Storage type', bucket.isSsd ? 'SSD' : 'DISK'],
    [
      'Encryption',
      listed(encryptionKey && `With the key ${encryptionKey}`, isGdpr && 'GDPR: a secret for each file') || 'Off',
      may('PutEncryptionConfiguration') && editEncryption,
    ],
    [
      'Versioning',
      versioning == null ? unversioned : versioning ? 'Enabled' : 'Suspended',
      isObjectStore && may('PutBucketVersioning') && editVersioning,
    ],
    ['Object lock', lockText(bucket), may('PutBucketObjectLockConfiguration') && editLock],
    ['Policy', usePolicyText(path), isOwner && editPolicy],
    ['Snapshot schedule', scheduleText(bucket), isOwner && editSchedule],
  ];
  const columns: Column<Row>[] = [
    ['Setting', ([name]) => <strong>{name}</strong>, 'term'],
    ['Value', ([, value]) => value],
    [
      'Actions',
      ([name, , edit]) =>
        edit && (
          <Button kind="small" aria-label={`Change the ${name.toLowerCase()}`} onClick={() => edit(path, bucket)}>
            Change
          </Button>
        ),
      'actions',
    ],
  ];
  return (
    <>
      <Card title="Settings">
        {bucket.link && (
          <p>
            This link has the settings of{' '}
            <a class="underlined" href={link('browse', { path: bucket.link, view: 'settings' })}>
              {bucket.link}
            </a>
            .
          </p>
        )}
        <Table compact columns={columns} rows={rows} rowKey={([name]) => name} />
      </Card>
      <Grantees path={bucket.link || path} />
      <Lifecycle path={path} bucket={bucket} mayChange={may('PutLifecycleConfiguration')} />
      {!bucket.link && <Mirrors path={path} bucket={bucket} />}
    </>
  );
}
