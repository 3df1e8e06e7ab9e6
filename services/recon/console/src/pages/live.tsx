// The current load, the mounts, and single requests on their way through the servers.

import { useState } from 'preact/hooks';
import { type Poll, usePoll } from '../api.ts';
import { capitalized, clock, duration, latency, number, throughput } from '../format.ts';
import type { Reply, Schema } from '../types.ts';
import { Badge, Button, Card, type Column, Empty, Figures, FromLeader, Loaded, Meter, PageHead, Table } from '../ui/parts.tsx';

type Span = Schema<'Step'>;

/** A mount renews its leases more often than this. */
const SILENT_MS = 3000;
const SERVICE_TONES: Record<string, string> = { om: 'blue', scm: 'amber', datanode: 'teal' };
const named = (name: string) => (['s3', 'om', 'scm'].includes(name) ? name.toUpperCase() : capitalized(name));

function Interfaces({ interfaces, total }: Schema<'Rates'>) {
  const columns: Column<Schema<'InterfaceRate'>>[] = [
    ['Interface', (row) => <strong>{named(row.name)}</strong>],
    ['Share', (row) => <Meter value={row.requestsPerSecond} most={total.requestsPerSecond} />, 'minor share'],
    ['Requests/s', (row) => number(row.requestsPerSecond), 'number'],
    ['Failures/s', (row) => number(row.failuresPerSecond), 'minor number'],
    ['Median', (row) => latency(row.p50LatencyMs), 'number'],
    ['95th', (row) => latency(row.p95LatencyMs), 'minor number'],
    ['99th', (row) => latency(row.p99LatencyMs), 'number'],
  ];
  return <Table compact columns={columns} rows={interfaces} rowKey={(it) => it.name} empty="No OM answers." />;
}

const SLOWEST: Column<Schema<'SlowRequest'>>[] = [
  ['Path', (row) => <code title={`Request ${row.requestId}`}>{row.path || '–'}</code>],
  ['Operation', (row) => row.op],
  ['User', (row) => row.user],
  ['Interface', (row) => named(row.interface)],
  ['Time', (row) => latency(row.ms), 'number'],
];

const waiter = ({ client, path, forLock, ms }: Schema<'Waiter'>) => (
  <p class="obstacle">
    {client} has waited {duration(ms)} for the {forLock ? 'lock' : 'lease'} on <code>{path}</code>
  </p>
);
const MOUNTS: Column<Schema<'Mount'>>[] = [
  ['Mount', (mount) => <strong>{mount.description || `Session ${mount.session}`}</strong>],
  [
    'State',
    ({ silentMs }) =>
      silentMs > SILENT_MS ? <Badge tone="warning">Silent for {duration(silentMs)}</Badge> : <Badge tone="healthy">Active</Badge>,
  ],
  ['Leases', (mount) => number(mount.leases), 'number'],
  ['Locks', (mount) => number(mount.locks), 'number'],
  ['Delegated buckets', (mount) => mount.buckets.join(', ') || 'None'],
  ['Waiting for it', (mount) => (mount.waiters.length ? <div>{mount.waiters.map(waiter)}</div> : 'None')],
];

export const Mounts = ({ live }: { live: Poll<Reply<'live'>> }) => (
  <Card title="Mounts">
    <FromLeader service="OM" live={live}>
      {({ mounts }) => <Table columns={MOUNTS} rows={mounts} rowKey={(it) => it.session} empty="Nothing is mounted." />}
    </FromLeader>
  </Card>
);

const endOf = (spans: Span[]) => Math.max(...spans.map((span) => span.startUs + span.durationUs));
const lengthOf = (spans: Span[]) => endOf(spans) - spans[0].startUs;
const servicesOf = (spans: Span[]) => [...new Set(spans.map((span) => named(span.service)))];

/** `spans` are sorted by their start. */
function Waterfall({ spans }: { spans: Span[] }) {
  const percent = (us: number) => `${(100 * us) / Math.max(lengthOf(spans), 1)}%`;
  const bar = (span: Span) => ({ marginLeft: percent(span.startUs - spans[0].startUs), width: percent(span.durationUs) });
  const step = (span: Span) => (
    <li key={span.id}>
      <span>
        <strong>{named(span.service)}</strong> {span.op}
      </span>
      <span class="lane" aria-hidden="true">
        <span class={SERVICE_TONES[span.service] ?? 'violet'} style={bar(span)} />
      </span>
      <span class="number">{latency(span.durationUs / 1000)}</span>
    </li>
  );
  return (
    <div class="waterfall">
      <p class="muted">
        Request <code>{spans[0].requestId}</code>
      </p>
      <ol tabindex={0} aria-label="Steps of the request">
        {spans.map(step)}
      </ol>
    </div>
  );
}

function TraceList({ traces, unreachable }: Reply<'traces'>) {
  // The chosen trace is kept whole, because newer ones push it out of the list.
  const [chosen, choose] = useState<Span[] | null>(null);
  const farthest = traces.reduce((best, spans) => (servicesOf(spans).length > servicesOf(best).length ? spans : best), traces[0]);
  const shown = chosen ?? farthest;
  const entry = (spans: Span[]) => (
    <li key={spans[0].requestId}>
      <button type="button" aria-pressed={spans[0].requestId === shown[0].requestId} onClick={() => choose(spans)}>
        <strong>{spans[0].op}</strong>
        <span class="number">{latency(lengthOf(spans) / 1000)}</span>
        <small class="muted">
          {clock(spans[0].startUs / 1000)} · {servicesOf(spans).join(' → ')}
        </small>
      </button>
    </li>
  );
  return (
    <>
      {unreachable.length > 0 && (
        <p class="obstacle footnote">The steps at {unreachable.join(', ')} are missing: these servers do not answer.</p>
      )}
      {shown ? (
        <div class="traces">
          <ul aria-label="Sampled requests">{traces.map(entry)}</ul>
          <Waterfall spans={shown} />
        </div>
      ) : (
        <Empty>No request has been sampled yet. Upload or download a file in Browse: the console traces each transfer.</Empty>
      )}
    </>
  );
}

function Traces({ isPaused }: { isPaused: boolean }) {
  const traces = usePoll('traces', {}, isPaused ? 0 : 5000);
  return (
    <Card title="Follow a request" note="A sample of recent requests">
      <Loaded of={traces}>{(data) => <TraceList {...data} />}</Loaded>
    </Card>
  );
}

export function Live() {
  const [isPaused, setPaused] = useState(false);
  const live = usePoll('live', {}, isPaused ? 0 : 1000);
  const rates = live.data?.rates;
  const load: [string, string][] = [
    ['Requests/s', number(rates?.total.requestsPerSecond)],
    ['Mean latency', latency(rates?.total.meanLatencyMs)],
    ['99th percentile', latency(rates?.total.p99LatencyMs)],
    ['Read', throughput(rates?.readBytesPerSecond)],
    ['Written, with copies', throughput(rates?.writtenBytesPerSecond)],
  ];
  return (
    <>
      <PageHead title="Live" note={isPaused ? 'Updates are paused.' : 'The load of the cluster, updated every second.'}>
        <Button onClick={() => setPaused(!isPaused)}>{isPaused ? 'Resume' : 'Pause'}</Button>
      </PageHead>
      <Card title="Requests by interface">
        <Figures items={load} />
        <Loaded of={live}>{(data) => <Interfaces {...data.rates} />}</Loaded>
      </Card>
      <Traces isPaused={isPaused} />
      <Mounts live={live} />
      <Card title="Slowest paths">
        <FromLeader service="OM" live={live}>
          {({ slowest }) => (
            <Table
              columns={SLOWEST}
              rows={slowest}
              rowKey={(it) => `${it.requestId} ${it.op} ${it.ms}`}
              empty="No recent request was slow."
            />
          )}
        </FromLeader>
      </Card>
    </>
  );
}
