// The sources of the load, as in `ozone top`, and the mounts.

import { useState } from 'preact/hooks';
import { usePoll } from '../api.ts';
import { number, throughput } from '../format.ts';
import type { Reply, Schema } from '../types.ts';
import { Button, Card, type Column, Loaded, PageHead, Table } from '../ui/parts.tsx';
import { Mounts } from './live.tsx';

type Rate = Schema<'SourceRate'>;

const LISTED = 10;
const RATES: Column<Rate>[] = [
  ['Requests/s', (row) => number(row.requestsPerSecond), 'number'],
  ['Read', (row) => throughput(row.readBytesPerSecond), 'number'],
  ['Written', (row) => throughput(row.writtenBytesPerSecond), 'number'],
];
const source = ({ name, session }: Rate) => (
  <div>
    <strong>{name}</strong>
    {session && <div class="muted">Session {session}</div>}
  </div>
);

function Busiest({ kind, rows }: { kind: string; rows: Rate[] }) {
  const [showsAll, setShowsAll] = useState(false);
  const tools = rows.length > LISTED && (
    <Button kind="small" onClick={() => setShowsAll(!showsAll)}>
      {showsAll ? `Show ${LISTED}` : `Show all ${rows.length}`}
    </Button>
  );
  return (
    <Card title={`Load by ${kind.toLowerCase()}`} tools={tools}>
      <Table
        columns={[[kind, source], ...RATES]}
        rows={showsAll ? rows : rows.slice(0, LISTED)}
        rowKey={(it) => `${it.session} ${it.name}`}
        empty="No recent load."
      />
    </Card>
  );
}

const Sources = ({ users, clients, buckets, disks, missing }: Reply<'load'>) => (
  <>
    {missing.length > 0 && <p class="obstacle">The load is incomplete. No report from: {missing.join(', ')}.</p>}
    <div class="columns two">
      <Busiest kind="User" rows={users} />
      <Busiest kind="Client" rows={clients} />
      <Busiest kind="Bucket" rows={buckets} />
      <Busiest kind="Disk" rows={disks} />
    </div>
  </>
);

export function Clients() {
  const [isPaused, setPaused] = useState(false);
  const everyMs = isPaused ? 0 : 2000;
  const [load, live] = [usePoll('load', {}, everyMs), usePoll('live', {}, everyMs)];
  return (
    <>
      <PageHead
        title="Clients"
        note={
          isPaused
            ? 'Updates are paused.'
            : 'The load of the last 5 to 10 seconds, busiest first. Only the figures for disks include copies.'
        }
      >
        <Button onClick={() => setPaused(!isPaused)}>{isPaused ? 'Resume' : 'Pause'}</Button>
      </PageHead>
      <Loaded of={load}>{(data) => <Sources {...data} />}</Loaded>
      <Mounts live={live} />
    </>
  );
}
