// The dialogs that bring entries back from a snapshot or from the trash.

import { type ApiError, act, read, refresh, usePoll } from '../../api.ts';
import { counted, literal, shell } from '../../format.ts';
import type { Reply, Schema } from '../../types.ts';
import { ask, show, whenSignedIn } from '../../ui/dialogs.tsx';
import { Badge, type Column, Failure, Table } from '../../ui/parts.tsx';
import { copyFromSnapshot } from './actions.ts';
import type { Place } from './place.ts';

const POLL_MS = 300;
/** The statuses of a bucket or a visitor for which the OM runs no restore. */
const REFUSALS = [400, 403];
/** The statuses of a Recon or an OM that does not answer. */
const OUTAGES = [0, 503];
const KINDS: Record<string, [label: string, tone: string]> = {
  CREATE: ['Bring back', 'healthy'],
  MODIFY: ['Replace', 'warning'],
  REMOVE: ['Remove', 'critical'],
  MOVE: ['Move back', 'notice'],
  SKIP: ['Skip', ''],
};
const COLUMNS: Column<Schema<'PlannedChange'>>[] = [
  ['Change', ({ kind }) => <Badge tone={KINDS[kind][1]}>{KINDS[kind][0]}</Badge>, 'narrow'],
  ['Path', ({ path, from }) => (from ? `${from} → ${path}` : path)],
];

function Plan({ place, path, preview: { changes, more } }: { place: Place; path: string; preview: Reply<'restore/preview'> }) {
  const job = usePoll('restore', { path: place.bucket }, 1000).data?.job;
  return (
    <>
      <p>
        {path} returns to its state in {place.snapshot}. A new snapshot keeps the current state, so you can undo this.
      </p>
      <div class="plan" role="region" aria-label="Changes" tabIndex={0}>
        <Table
          compact
          columns={COLUMNS}
          rows={changes}
          rowKey={(it) => `${it.kind} ${it.path}`}
          empty={more ? 'No change was found so far.' : 'Nothing has changed since.'}
        />
      </div>
      {more && (
        <p class="muted">
          There may be more changes. To list all of them, run the command with <code>--dry-run</code>.
        </p>
      )}
      {job?.state === 'RUNNING' && (
        <p role="status">
          The restore from {job.snapshot} has made {counted(job.changed, 'change')}. It continues if you leave this page.
        </p>
      )}
    </>
  );
}

/** Returns the name of the undo snapshot, once the restore is done. */
async function runJob(path: string, snapshot: string) {
  let job = await act({ action: 'startRestore', path, snapshot });
  const unlessOutage = (error: ApiError) => (OUTAGES.includes(error.status) ? { job } : Promise.reject(error));
  while (job.state === 'RUNNING') {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    const { job: now } = await read('restore', { path }).catch(unlessOutage);
    if (now?.id !== job.id) throw new Error('the restore has ended, but a later one has replaced its result');
    job = now;
  }
  refresh();
  if (job.state === 'DONE') return job.undoSnapshot;
  throw new Error(`the restore is incomplete (${job.undoSnapshot} has the state before it): ${job.error || 'it was cancelled'}`);
}

/** Restores an entry of the place, or else the place itself. A file is copied if the OM refuses to restore it. */
export const restore = (place: Place, entry?: { name: string; isDirectory?: boolean }, isChanged = false) =>
  whenSignedIn(async () => {
    const [{ bucket, snapshot }, parts] = [place, entry ? [...place.parts, entry.name] : place.parts];
    const [name, isFile] = [parts.at(-1)!, entry && !entry.isDirectory];
    // In an object store, a key can have the name of a directory.
    const key = parts.slice(2).join('/') + (isFile || parts.length === 2 ? '' : '/');
    const [title, path] = [`Restore ${name}`, `${bucket}/${key}`];
    const copyInstead = (error: ApiError) => {
      if (!isFile || !REFUSALS.includes(error.status)) throw error;
      copyFromSnapshot(place, name, isChanged);
    };
    const offer = (preview: Reply<'restore/preview'>) =>
      show({
        title,
        text: <Plan place={place} path={path} preview={preview} />,
        command: () => shell`ozone sh snapshot restore ${bucket} ${snapshot}` + (key && shell` ${key}`),
        confirm: 'Restore',
        danger: preview.more || preview.changes.some(({ kind }) => kind === 'MODIFY' || kind === 'REMOVE'),
        run: () => runJob(path, snapshot).then((undo) => `Restored ${name}. The snapshot ${undo} has the state before.`, copyInstead),
      });
    await read('restore/preview', { path, snapshot })
      .then(offer, copyInstead)
      .catch((error) => show({ title, text: <Failure error={error} /> }));
  });

export const restoreFromTrash = (place: Place, name: string) =>
  ask({
    title: `Restore ${name}`,
    text: 'It moves out of the trash, and replaces nothing. If its directory is gone, a new one is made that only you can open.',
    fields: [{ name: 'to', label: `Path in ${place.bucket}`, value: place.formerKey(name) }],
    command: ({ to }) => shell`ozone fs -mv ${literal(place.child(name))} ${literal(`${place.bucket}/${to}`)}`,
    confirm: 'Restore',
    run: ({ to }) => act({ action: 'restoreFromTrash', path: place.child(name), to }).then(() => `Restored ${place.bucket}/${to}.`),
  });
