// The cards of Cluster for backups and certificates.

import { useState } from 'preact/hooks';
import { usePoll } from '../api.ts';
import { counted, moment, sentence, size, words } from '../format.ts';
import type { Reply, Schema } from '../types.ts';
import { show } from '../ui/dialogs.tsx';
import { Badge, Button, Card, type Column, Command, Loaded, Pager, Table } from '../ui/parts.tsx';

type Server = Reply<'backups'>[number];

const CERTIFICATES_PER_PAGE = 20;
const TONES: Record<string, string> = {
  CURRENT: 'healthy',
  OFF: 'warning',
  OVERDUE: 'warning',
  FAILING: 'critical',
  valid: 'healthy',
  expired: 'warning',
  revoked: 'critical',
};
const status = (name: string) => <Badge tone={TONES[name]}>{words(name)}</Badge>;
const fault = (text: string) => text && <p class="obstacle">{sentence(text)}</p>;

const BACKUPS: Column<Schema<'Backup'>>[] = [
  [
    'Backup',
    ({ id, damage }) => (
      <div>
        <code>{id}</code>
        {fault(damage)}
      </div>
    ),
  ],
  ['Reason', ({ reason }) => words(reason)],
  ['Size', ({ bytes }) => size(bytes), 'number'],
  ['New', ({ addedBytes }) => size(addedBytes), 'number'],
];
const list = ({ server, backups }: Server) =>
  show({
    title: `Backups of ${server}`,
    text: (
      <>
        <Table columns={BACKUPS} rows={backups} rowKey={(it) => it.id} empty="No backup is known." />
        <Command text="ozone admin backup create" />
      </>
    ),
  });
const SERVERS: Column<Server>[] = [
  ['Server', ({ server }) => <strong>{server}</strong>],
  [
    'State',
    ({ state, failure }) => (
      <div>
        {status(state)}
        {fault(failure)}
      </div>
    ),
  ],
  ['Newest', ({ backups }) => moment(backups.at(0)?.createdMs)],
  [
    'Place',
    ({ location, encrypted }) => (
      <span>
        <code>{location || '–'}</code>
        {encrypted && ' (encrypted)'}
      </span>
    ),
  ],
  [
    'Backups',
    (row) =>
      row.state !== 'UNKNOWN' && (
        <Button kind="small" onClick={() => list(row)}>
          {counted(row.backups.length, 'backup')}
        </Button>
      ),
    'actions',
  ],
];

export function Backups() {
  const servers = usePoll('backups', {}, 5000);
  return (
    <Card title="Backups of metadata">
      <Loaded of={servers}>{(rows) => <Table columns={SERVERS} rows={rows} rowKey={(it) => it.server} />}</Loaded>
    </Card>
  );
}

const CERTIFICATES: Column<Schema<'Certificate'>>[] = [
  [
    'Owner',
    ({ role, host }) => (
      <strong>
        {role}@{host}
      </strong>
    ),
  ],
  ['Identity', ({ id }) => <code>{id}</code>],
  ['Serial', ({ serial }) => <code>{serial}</code>],
  ['State', (row) => status(row.status)],
  ['Expires', ({ expiresMs }) => moment(expiresMs)],
];

export function Certificates() {
  const [starts, setStarts] = useState<number[]>([]);
  const [offset, limit] = [starts.at(-1) ?? 0, CERTIFICATES_PER_PAGE];
  const page = usePoll('certificates', { offset, limit }, 10_000);
  const rotation = page.data?.rotationStartedMs;
  return (
    <Card title="Certificates" note={rotation ? `A rotation of the root CA began on ${moment(rotation)}` : undefined}>
      <Loaded of={page}>
        {({ certificates }) => (
          <Table columns={CERTIFICATES} rows={certificates} rowKey={(it) => it.serial} empty="No certificates are in use." />
        )}
      </Loaded>
      <Pager starts={starts} next={offset + limit < (page.data?.totalCount ?? 0) && offset + limit} onChange={setStarts} />
    </Card>
  );
}
