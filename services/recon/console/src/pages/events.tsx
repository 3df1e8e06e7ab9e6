// The event history.

import { useState } from 'preact/hooks';
import { usePoll } from '../api.ts';
import { capitalized } from '../format.ts';
import type { Reply } from '../types.ts';
import { Badge, Card, type Column, Loaded, PageHead, Pager, Prose, Table } from '../ui/parts.tsx';

const PER_PAGE = 50;
const COLUMNS: Column<Reply<'events'>[number]>[] = [
  ['Time', ({ atMs }) => <time>{new Date(atMs).toLocaleString([], { dateStyle: 'medium', timeStyle: 'medium' })}</time>],
  ['Severity', ({ severity }) => <Badge tone={severity ?? ''}>{capitalized(severity ?? 'info')}</Badge>],
  [
    'Event',
    ({ text }) => (
      <span>
        <Prose text={text} />
      </span>
    ),
  ],
];

export function Events() {
  const [starts, setStarts] = useState<number[]>([]);
  const events = usePoll('events', { limit: PER_PAGE, before: starts.at(-1) });
  return (
    <>
      <PageHead title="Events" note="Problems that began or ended, new leaders, and changes of datanodes." />
      <Card title="Newest first">
        <Loaded of={events}>
          {(rows) => <Table columns={COLUMNS} rows={rows} rowKey={({ id }) => String(id)} empty="No older events." />}
        </Loaded>
        <Pager starts={starts} next={events.data?.at(PER_PAGE - 1)?.id} onChange={setStarts} />
      </Card>
    </>
  );
}
