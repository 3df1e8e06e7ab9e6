import { type Poll, address, usePoll } from '../../api.ts';
import { moment, size } from '../../format.ts';
import { amend } from '../../route.ts';
import type { Reply, Schema } from '../../types.ts';
import { Icon } from '../../ui/icons.tsx';
import { Badge, Button, type Column, IconButton, Table } from '../../ui/parts.tsx';
import { deleteForGood, hide, rename, trash } from './actions.ts';
import { type Place, type Position, shownName } from './place.ts';
import { restore, restoreFromTrash } from './restore.tsx';
import { mayDelete, mayRead, useRights } from './rights.ts';
import { useSelection } from './selection.tsx';
import { share } from './share.tsx';

type Entry = Schema<'Entry'>;
type Row = { place: Place; entry: Entry; fate: ReturnType<typeof fateOf> };
type ListingProps = { place: Place; page: Reply<'browse'>; position: Position; tiles?: Schema<'Tile'>[] };

/** Compares an entry of a snapshot with the current listing. A partial listing cannot prove a deletion. */
function fateOf(entry: Entry, now: Poll<Reply<'browse'>>) {
  if (now.error?.status === 404) return 'deleted';
  const current = now.data?.entries.find((it) => it.name === entry.name && it.isDirectory === entry.isDirectory);
  if (!current) return now.data && !now.data.next ? 'deleted' : null;
  return current.size !== entry.size || current.modified !== entry.modified ? 'changed' : null;
}

function Name({ place, entry, position, fate }: Row & { position: Position }) {
  const icon = entry.isDirectory ? (place.childKind === 'directory' ? 'folder' : place.childKind) : 'file';
  return (
    <div class="entry">
      <a href={place.linkTo(entry, position)}>
        <Icon name={icon} />
        {shownName(entry.name)}
      </a>
      {fate === 'deleted' && <Badge tone="critical">Deleted since</Badge>}
      {fate === 'changed' && <Badge tone="warning">Changed since</Badge>}
    </div>
  );
}

function Actions({
  place,
  entry,
  fate,
  isObjectStore,
  hasVersions,
  mayAdd,
}: Row & { isObjectStore?: boolean; hasVersions: boolean; mayAdd: boolean }) {
  const { name, isDirectory } = entry;
  // A directory of an object store is only a common prefix of keys.
  const isChangeable = !place.snapshot && !(isObjectStore && isDirectory);
  const hasTrash = place.isInBucket && !isObjectStore && !place.isTrash(name);
  const download = address('file', { path: place.child(name), snapshot: place.snapshot });
  return (
    <div class="buttons">
      {place.snapshot && <IconButton icon="restore" label={`Restore ${name}`} onClick={() => restore(place, entry, fate === 'changed')} />}
      {isChangeable && !isObjectStore && place.formerKey(name) && (
        <IconButton icon="restore" label={`Restore ${name}`} onClick={() => restoreFromTrash(place, name)} />
      )}
      {hasVersions && isChangeable && (
        <IconButton icon="restore" label={`Versions of ${name}`} onClick={() => amend({ view: 'versions', prefix: name, after: '' })} />
      )}
      {!isDirectory && mayRead(entry) && <IconButton icon="download" label={`Download ${name}`} href={download} download={name} />}
      {!isDirectory && mayRead(entry) && <IconButton icon="share" label={`Share ${name}`} onClick={() => share(place, name)} />}
      {mayAdd && mayDelete(entry) && isChangeable && place.isInBucket && (
        <IconButton icon="rename" label={`Rename ${name}`} onClick={() => rename(place, name)} />
      )}
      {mayDelete(entry) && isChangeable && (
        <IconButton
          icon="trash"
          label={`Delete ${name}`}
          onClick={() => (hasTrash ? trash(place, name) : (hasVersions ? hide : deleteForGood)(place, entry))}
        />
      )}
    </div>
  );
}

function emptyText(place: Place, { prefix }: Position) {
  if (prefix) return `No name here begins with ${prefix}.`;
  if (place.snapshot) return 'Nothing was here at that moment.';
  return place.isInBucket ? 'Nothing is here yet. Drop files on this page to upload them.' : `There is no ${place.childKind} yet.`;
}

/** `tiles` have the sizes of the largest directories. */
export function Listing({ place, page, position, tiles = [] }: ListingProps) {
  const { entries, next, isObjectStore, hasVersions } = page;
  const mayAdd = useRights(place.path)('PutObject');
  const { checkbox, bar } = useSelection(place, page);
  const now = usePoll(place.snapshot && 'browse', { path: place.path, ...position }, 5000);
  const sizeOf = (entry: Entry) => entry.size ?? tiles.find((tile) => tile.isDirectory && tile.name === entry.name)?.size;
  const columns: Column<Entry>[] = [
    ['Name', (entry) => <Name place={place} entry={entry} position={position} fate={fateOf(entry, now)} />],
    ['Size', (entry) => size(sizeOf(entry)), 'number'],
    ['Owner', (entry) => entry.owner || '–', 'minor'],
    ['Modified', (entry) => moment(entry.modified), 'minor'],
    [
      'Actions',
      (entry) => (
        <Actions
          place={place}
          entry={entry}
          fate={fateOf(entry, now)}
          isObjectStore={isObjectStore}
          hasVersions={hasVersions}
          mayAdd={mayAdd}
        />
      ),
      'actions',
    ],
  ];
  return (
    <>
      {bar}
      <Table
        compact
        columns={bar ? [['Selected', checkbox, 'mark'], ...columns] : columns}
        rows={entries}
        rowKey={(entry) => `${entry.isDirectory} ${entry.name}`}
        empty={emptyText(place, position)}
      />
      <Pages after={position.after} next={next} />
    </>
  );
}

export function Pages({ after, next }: { after?: string; next?: string | null }) {
  return (
    <div class="buttons pages">
      {after && (
        <Button kind="small" onClick={() => amend({ after: '' })}>
          First page
        </Button>
      )}
      {next && (
        <Button kind="small" onClick={() => amend({ after: next })}>
          Next page
        </Button>
      )}
    </div>
  );
}
