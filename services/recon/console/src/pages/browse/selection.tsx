// The selection of several entries on one page of a listing.

import { useState } from 'preact/hooks';
import { act, address } from '../../api.ts';
import { counted, shell } from '../../format.ts';
import type { Reply, Schema } from '../../types.ts';
import { ask, type Values } from '../../ui/dialogs.tsx';
import { Button } from '../../ui/parts.tsx';
import { VERSIONS_STAY } from './actions.ts';
import type { Place } from './place.ts';
import { mayDelete, mayRead } from './rights.ts';

type Entry = Schema<'Entry'>;

/** Chromium drops the downloads beyond ten in a second. */
const DOWNLOAD_GAP_MS = 200;
const NAMED = 10;

async function download(place: Place, files: Entry[]) {
  for (const { name } of files) {
    const href = address('file', { path: place.child(name), snapshot: place.snapshot });
    Object.assign(document.createElement('a'), { href, download: name }).click();
    await new Promise((resolve) => setTimeout(resolve, DOWNLOAD_GAP_MS));
  }
}

function remove(place: Place, { isObjectStore, hasVersions }: Reply<'browse'>, names: string[], onRemoved: (name: string) => void) {
  const hasTrash = !isObjectStore && !place.isTrash(names[0]);
  const [fate, confirm] = hasTrash
    ? ['They move to the directory .Trash of their bucket.', 'Move to trash']
    : hasVersions
      ? [VERSIONS_STAY, 'Delete']
      : ['They do not go to the trash. Only a snapshot, or a bucket that keeps deleted files, can bring them back.', 'Delete for good'];
  // A second attempt repeats only the failures.
  const left = new Set(names);
  const run = async (_: Values, closed: AbortSignal) => {
    let failure = '';
    for (const name of left) {
      if (closed.aborted) return `Cancelled. Deleted ${names.length - left.size} of ${counted(names.length, 'item')}.`;
      try {
        await act({ action: hasTrash ? 'trash' : 'delete', path: place.child(name) });
        left.delete(name);
        onRemoved(name);
      } catch (error) {
        failure ||= `${name}: ${(error as Error).message}`;
      }
    }
    if (failure) throw new Error(`could not delete ${left.size} of ${names.length}. ${failure}`);
    return `Deleted ${counted(names.length, 'item')}.`;
  };
  ask({
    title: `Delete ${counted(names.length, 'item')}`,
    text: (
      <>
        <p>
          <strong>
            {names.slice(0, NAMED).join(', ')}
            {names.length > NAMED && ', …'}
          </strong>
        </p>
        <p>{fate}</p>
      </>
    ),
    // In other buckets, the configuration of the shell decides whether the command uses the trash.
    command: isObjectStore ? () => [...left].map((name) => shell`ozone sh key delete ${place.child(name)}`).join('\n') : undefined,
    confirm,
    danger: true,
    run,
  });
}

/** Returns the checkbox of each entry, and the bar with the actions on the selected ones. */
export function useSelection(place: Place, page: Reply<'browse'>) {
  const [names, setNames] = useState<string[]>([]);
  const drop = (name: string) => setNames((old) => old.filter((it) => it !== name));
  // A directory can only move to the trash.
  const isSelectable = ({ name, isDirectory }: Entry) =>
    place.isInBucket && (!isDirectory || !(page.isObjectStore || place.snapshot || place.isTrash(name)));
  const all = page.entries.filter(isSelectable);
  const chosen = all.filter(({ name }) => names.includes(name));
  const [files, isAll] = [chosen.filter((it) => !it.isDirectory), chosen.length === all.length];
  const checkbox = (entry: Entry) => {
    const [{ name }, checked] = [entry, chosen.includes(entry)];
    const toggle = () => (checked ? drop(name) : setNames((old) => [...old, name]));
    return isSelectable(entry) && <input type="checkbox" aria-label={`Select ${name}`} checked={checked} onChange={toggle} />;
  };
  const bar = all.length > 0 && (
    <div class="buttons selection">
      <label class="inline">
        <input type="checkbox" checked={isAll} onChange={() => setNames(isAll ? [] : all.map((it) => it.name))} />
        Select this page
      </label>
      {files.length > 0 && files.every(mayRead) && (
        <Button kind="small" icon="download" onClick={() => download(place, files)}>
          Download {counted(files.length, 'file')}
        </Button>
      )}
      {chosen.length > 0 && chosen.every(mayDelete) && !place.snapshot && (
        <Button
          kind="small"
          icon="trash"
          onClick={() =>
            remove(
              place,
              page,
              chosen.map((it) => it.name),
              drop,
            )
          }
        >
          Delete {counted(chosen.length, 'item')}
        </Button>
      )}
    </div>
  );
  return { checkbox, bar };
}
