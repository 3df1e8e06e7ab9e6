// The changes of a bucket, a directory or a file, with their users.

import { useMemo } from 'preact/hooks';
import { usePoll } from '../../api.ts';
import { capitalized, moment, shell } from '../../format.ts';
import { amend, link } from '../../route.ts';
import type { Schema } from '../../types.ts';
import { Icon } from '../../ui/icons.tsx';
import { Badge, Card, Choice, type Column, Loaded, type Option, Table, TitledCommand } from '../../ui/parts.tsx';
import type { Place } from './place.ts';

type Change = Schema<'PathChange'>;

const HOUR_MS = 3_600_000;
const LIMIT = 200;
const PERIODS: Option[] = [
  ['1', 'Hour'],
  ['24', 'Day'],
  ['', 'All'],
];

export const HistoryLink = ({ path }: { path: string }) => (
  <a class="button" href={link('browse', { path, view: 'history' })}>
    <Icon name="pulse" />
    History
  </a>
);

function Paths({ place, change: { key, newKey, kind } }: { place: Place; change: Change }) {
  const name = (own: string) => (
    <a href={link('browse', { path: `${place.bucket}/${own}`, view: 'history' })}>{kind === 'directory' ? `${own}/` : own}</a>
  );
  return (
    <span>
      {name(key)}
      {newKey && <> → {name(newKey)}</>}
    </span>
  );
}

/** Reads once: each request makes mounts send their buffered changes. */
export function History({ place, hours = '' }: { place: Place; hours?: string }) {
  const since = useMemo(() => Number(hours) && Math.round(Date.now() - Number(hours) * HOUR_MS), [hours]);
  const page = usePoll('browse/history', { path: place.path, since, limit: LIMIT }, 0);
  const columns: Column<Change & { at: number }>[] = [
    ['Time', ({ time }) => moment(time)],
    [
      'Change',
      ({ operation }) => <Badge tone={operation === 'delete' ? 'critical' : ''}>{capitalized(operation.replace('-', ' '))}</Badge>,
    ],
    ['Path', (change) => <Paths place={place} change={change} />],
    ['User', ({ user }) => user || '–'],
    ['Host', ({ host }) => host || '–'],
    ['Interface', (change) => change.interface || '–'],
  ];
  return (
    <Card title="History" tools={<Choice label="Period" options={PERIODS} value={hours} onChange={(chosen) => amend({ hours: chosen })} />}>
      <Loaded of={page}>
        {({ changes, more }) => (
          <>
            <Table
              columns={columns}
              rows={changes.map((change, at) => ({ ...change, at }))}
              rowKey={({ at }) => at}
              empty="The journal has no such changes, or none that you may list."
            />
            {more && <TitledCommand title="These are the newest changes. To see all" text={shell`ozone history ${place.path}`} />}
          </>
        )}
      </Loaded>
    </Card>
  );
}
