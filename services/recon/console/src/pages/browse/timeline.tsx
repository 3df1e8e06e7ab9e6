// The time slider over the snapshots of a bucket, and the comparison of two of them.

import type { TargetedEvent } from 'preact';
import { usePoll } from '../../api.ts';
import { counted, moment } from '../../format.ts';
import { amend, link } from '../../route.ts';
import type { Schema } from '../../types.ts';
import { Badge, Button, Card, type Column, Loaded, Table } from '../../ui/parts.tsx';
import { deleteSnapshot, takeSnapshot } from './actions.ts';
import type { Place } from './place.ts';
import { restore } from './restore.tsx';
import { useRights } from './rights.ts';

/** With more stops, only the first and the last have a label. */
const LABELLED_STOPS = 6;
const KINDS: Record<string, [label: string, tone: string]> = {
  CREATE: ['Created', 'healthy'],
  MODIFY: ['Changed', 'warning'],
  DELETE: ['Deleted', 'critical'],
  RENAME: ['Renamed', 'notice'],
};

function Slider({ snapshots, at, description }: { snapshots: Schema<'Snapshot'>[]; at: number; description: string }) {
  const stops = [...snapshots.map((it) => it.name), 'Now'];
  const move = ({ currentTarget }: TargetedEvent<HTMLInputElement>) =>
    amend({ snapshot: snapshots[currentTarget.valueAsNumber]?.name, after: '' });
  const [gap, isCrowded] = [100 / snapshots.length, stops.length > LABELLED_STOPS];
  const stop = (name: string, own: number) => {
    // The labels at the ends are not centred, so they have less room.
    const isEnd = own === 0 || own === snapshots.length;
    const style = { left: `${own * gap}%`, maxWidth: `${isCrowded ? 45 : gap * (isEnd ? 0.56 : 0.8)}%` };
    return (
      <span class={own === at ? 'current' : ''} style={style}>
        {(isEnd || !isCrowded) && name}
      </span>
    );
  };
  return (
    <div class="slider">
      <input type="range" min="0" max={snapshots.length} value={at} aria-label="Moment" aria-valuetext={description} onInput={move} />
      <div class="stops" aria-hidden="true">
        {stops.map(stop)}
      </div>
    </div>
  );
}

function Changes({ bucket, from, to }: { bucket: string; from: string; to: string }) {
  const diff = usePoll('browse/diff', { path: bucket, from, to }, 0);
  const plain = (path: string) => path.replace(/^\.?\//, '');
  // A created file exists only in the later snapshot. For the others, the earlier version is the one to restore.
  const version = ({ kind, path }: Schema<'Change'>) => {
    const parts = plain(path).split('/');
    return link('browse', { path: [bucket, ...parts.slice(0, -1)].join('/'), snapshot: kind === 'CREATE' ? to : from });
  };
  const columns: Column<Schema<'Change'>>[] = [
    ['Change', ({ kind }) => <Badge tone={KINDS[kind][1]}>{KINDS[kind][0]}</Badge>, 'narrow'],
    [
      'Path',
      (change) => (
        <>
          <a class="underlined" href={version(change)}>
            {plain(change.path)}
          </a>
          {change.target && ` → ${plain(change.target)}`}
        </>
      ),
    ],
  ];
  const note = diff.data && `${diff.data.more ? 'The first ' : ''}${counted(diff.data.changes.length, 'change')} in ${bucket}`;
  return (
    <Card title={`From ${from} to ${to}`} note={note}>
      <Loaded of={diff}>
        {({ changes }) => (
          <Table compact columns={columns} rows={changes} rowKey={(it) => `${it.kind} ${it.path}`} empty="Nothing has changed." />
        )}
      </Loaded>
    </Card>
  );
}

/** `snapshots` are sorted by age. `compare` names the one to compare the place's snapshot with. */
export function Timeline({ place, snapshots, compare }: { place: Place; snapshots: Schema<'Snapshot'>[]; compare?: string }) {
  const shown = snapshots.find((it) => it.name === place.snapshot);
  const isOwner = useRights(place.bucket)('PutBucketPolicy');
  const others = snapshots.filter((it) => it !== shown);
  const pair = shown && snapshots.filter((it) => it === shown || it.name === compare);
  const description = shown ? `${shown.name}, ${moment(shown.created)}` : 'Now';
  const tools = shown ? (
    <>
      <label class="inline">
        Compare with
        <select value={pair?.length === 2 ? compare : ''} onChange={({ currentTarget }) => amend({ compare: currentTarget.value })}>
          <option value="">Now</option>
          {others.map(({ name }) => (
            <option value={name}>{name}</option>
          ))}
        </select>
      </label>
      {isOwner && (
        <>
          <Button kind="small" icon="restore" onClick={() => restore(place)}>
            Restore this {place.path === place.bucket ? 'bucket' : 'directory'}
          </Button>
          <Button kind="small" onClick={() => deleteSnapshot(place)}>
            Delete snapshot
          </Button>
        </>
      )}
    </>
  ) : (
    isOwner && (
      <Button kind="small" icon="camera" onClick={() => takeSnapshot(place)}>
        Take a snapshot
      </Button>
    )
  );
  const hint = snapshots.length ? 'Move the slider to see the past.' : 'Take a snapshot, and you can return to this moment later.';
  return (
    <>
      <Card title="Time">
        {snapshots.length > 0 && (
          <Slider snapshots={snapshots} at={shown ? snapshots.indexOf(shown) : snapshots.length} description={description} />
        )}
        <p class="muted">{shown ? description : hint}</p>
        <div class="buttons footnote">{tools}</div>
      </Card>
      {pair?.length === 2 && <Changes bucket={place.bucket} from={pair[0].name} to={pair[1].name} />}
    </>
  );
}
