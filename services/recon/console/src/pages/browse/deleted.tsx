// The deleted and replaced files that a bucket keeps in and below a directory.

import { act, usePoll } from '../../api.ts';
import { counted, flags, moment, shell, size } from '../../format.ts';
import { link } from '../../route.ts';
import type { Schema } from '../../types.ts';
import { ask } from '../../ui/dialogs.tsx';
import { Icon } from '../../ui/icons.tsx';
import { Badge, type Column, IconButton, Loaded, Table } from '../../ui/parts.tsx';
import { nameField } from './actions.ts';
import type { Place } from './place.ts';

type Row = Schema<'Deleted'>;
type RowProps = { place: Place; row: Row };

/** In an object store, a key may have the name of a directory. */
const pathOf = (place: Place, { name, id }: Row) => place.child(name) + (id ? '' : '/');

function summary(verb: string, { changed, skipped, firstSkipped, older }: Schema<'Undeleted'>) {
  const done = `${verb} ${counted(changed, 'name')}.`;
  if (skipped) throw new Error(`${done} Skipped ${counted(skipped, 'name')}. ${firstSkipped}`);
  return older ? `${done} Skipped ${counted(older, 'name')} from other deletions.` : done;
}

function restore(place: Place, row: Row) {
  const [path, { id }] = [pathOf(place, row), row];
  return ask({
    title: `Restore ${row.name}`,
    text: `${id ? 'The file is' : 'The files from the most recent deletion in this directory are'} restored. Nothing is overwritten.`,
    fields: [nameField(row.name)],
    command: ({ name }) => shell`ozone undelete ${path}` + flags({ id, to: name !== row.name && place.child(name) }),
    confirm: 'Restore',
    run: ({ name }) =>
      act({ action: 'undelete', path, id, to: name === row.name ? '' : place.key(name) }).then((it) => summary('Restored', it)),
  });
}

function purge(place: Place, row: Row) {
  const [path, { id }] = [pathOf(place, row), row];
  return ask({
    title: `Purge ${row.name}`,
    text: `${id ? 'This deleted file' : 'The deleted files of this directory'} can no longer be restored.`,
    command: () => shell`ozone undelete --purge ${path}` + flags({ id }),
    confirm: 'Purge',
    danger: true,
    run: () => act({ action: 'purgeDeleted', path, id }).then((it) => summary('Purged', it)),
  });
}

const Name = ({ place, row: { name, id, isReplaced } }: RowProps) => (
  <div class="entry">
    {id ? (
      <span>{name}</span>
    ) : (
      <a href={link('browse', { path: place.child(name), view: 'deleted' })}>
        <Icon name="folder" />
        {name}
      </a>
    )}
    {isReplaced && <Badge>Replaced</Badge>}
  </div>
);

const Actions = ({ place, row }: RowProps) => (
  <div class="buttons">
    <IconButton icon="restore" label={`Restore ${row.name} of ${moment(row.time)}`} onClick={() => restore(place, row)} />
    <IconButton icon="trash" label={`Purge ${row.name} of ${moment(row.time)}`} onClick={() => purge(place, row)} />
  </div>
);

export function Deleted({ place, prefix }: { place: Place; prefix?: string }) {
  // A listing makes all mounts of the bucket send their changes, so it is not repeated.
  const page = usePoll('browse/deleted', { path: place.path, prefix }, 0);
  const columns: Column<Row>[] = [
    ['Name', (row) => <Name place={place} row={row} />],
    ['Deleted', ({ time }) => moment(time)],
    ['Size', (row) => size(row.size), 'number'],
    ['By', ({ user }) => user || '–', 'minor'],
    ['Actions', (row) => <Actions place={place} row={row} />, 'actions'],
  ];
  return (
    <Loaded of={page}>
      {({ entries, isComplete }) => (
        <>
          <Table compact columns={columns} rows={entries} rowKey={(row) => `${row.id} ${row.name}`} empty="No deleted file is kept here." />
          {!isComplete && (
            <p class="muted">
              There are more recoverable files here. <code>ozone undelete --list</code> shows all of them.
            </p>
          )}
        </>
      )}
    </Loaded>
  );
}
