// The dialogs of the Browse page.

import { type ApiError, act } from '../../api.ts';
import { moment, literal, shell } from '../../format.ts';
import { amend } from '../../route.ts';
import type { Schema } from '../../types.ts';
import { ask } from '../../ui/dialogs.tsx';
import type { Place } from './place.ts';

const CONFLICT = 409;
const NO_SPACE = 507;
export const VERSIONS_STAY =
  'The versions stay. If versioning is suspended, however, a version that was written without versioning is lost.';

/** `parent` is the place of a new entry. */
export const nameField = (value: string, parent?: Place) => ({
  name: 'name',
  label: 'Name',
  value,
  pattern: '[^\\/]+',
  title: 'A name without a slash',
  hint: parent && !parent.isInBucket ? '3 to 63 lower-case letters, digits, dots and hyphens.' : undefined,
});

export const create = (place: Place) =>
  ask({
    title: `New ${place.childKind}`,
    fields: [nameField('', place)],
    command: ({ name }) =>
      place.isInBucket
        ? shell`ozone fs -mkdir ${literal(place.child(name))}`
        : shell`ozone sh ${place.childKind} create ${place.child(name)}`,
    confirm: 'Create',
    run: ({ name }) => act({ action: 'create', path: place.child(name) }).then(() => `Created ${name}.`),
  });

export const rename = (place: Place, old: string) =>
  ask({
    title: `Rename ${old}`,
    fields: [nameField(old)],
    command: ({ name }) => shell`ozone sh key rename ${place.bucket} ${place.key(old)} ${place.key(name)}`,
    confirm: 'Rename',
    run: ({ name }) => act({ action: 'rename', path: place.child(old), to: place.key(name) }).then(() => `Renamed ${old} to ${name}.`),
  });

export const trash = (place: Place, name: string) =>
  ask({
    title: `Delete ${name}`,
    text: 'It moves to the directory .Trash of its bucket.',
    confirm: 'Move to trash',
    danger: true,
    run: () =>
      act({ action: 'trash', path: place.child(name) }).then(
        ({ path }) => `Moved to ${path}.`,
        (error: ApiError) => {
          if (error.status !== NO_SPACE) throw error;
          deleteForGood(place, { name, isDirectory: false }, 'The quota leaves no room for the trash. ');
        },
      ),
  });

export const deleteForGood = (place: Place, { name, isDirectory }: Schema<'Entry'>, reason = '') =>
  ask({
    title: `Delete ${name} for good`,
    text: isDirectory
      ? `The ${place.childKind} must be empty.`
      : `${reason}It does not go to the trash. Only a snapshot, or a bucket that keeps deleted files, can bring it back.`,
    confirm: 'Delete for good',
    danger: true,
    run: () => act({ action: 'delete', path: place.child(name) }).then(() => `Deleted ${name}.`),
  });

export const hide = (place: Place, { name }: Schema<'Entry'>) =>
  ask({
    title: `Delete ${name}`,
    text: VERSIONS_STAY,
    confirm: 'Delete',
    danger: true,
    run: () => act({ action: 'delete', path: place.child(name) }).then(() => `Deleted ${name}.`),
  });

export const restoreVersion = (place: Place, { name, id, modified }: Schema<'Version'>) =>
  ask({
    title: `Restore ${name}`,
    text: `A copy of the version of ${moment(modified)} becomes the current one.`,
    command: () => shell`ozone sh key restore --version-id ${id} ${place.child(name)}`,
    confirm: 'Restore',
    run: () => act({ action: 'restoreVersion', path: place.child(name), version: id }).then(() => `Restored ${name}.`),
  });

export function copyFromSnapshot(place: Place, name: string, replace = false) {
  const run = async () => {
    try {
      await act({ action: 'restore', path: place.child(name), snapshot: place.snapshot, replace });
      return `Restored ${name}.`;
    } catch (error) {
      if (replace || (error as ApiError).status !== CONFLICT) throw error;
      return copyFromSnapshot(place, name, true);
    }
  };
  ask({
    title: `Restore ${name}`,
    text: replace
      ? `${place.child(name)} exists. It is replaced by a copy from the snapshot ${place.snapshot}. Other hard links keep the current content.`
      : `The file is copied from the snapshot ${place.snapshot} to ${place.child(name)}.`,
    confirm: replace ? 'Replace' : 'Restore',
    danger: replace,
    run,
  });
}

export const takeSnapshot = ({ bucket }: Place) =>
  ask({
    title: 'Take a snapshot',
    text: `A snapshot keeps all of ${bucket} as it is now. It takes space only for files that change later.`,
    fields: [nameField(`s${new Date().toISOString().slice(0, 19).replace(/[-:]/g, '').replace('T', '-')}`)],
    command: ({ name }) => shell`ozone sh snapshot create ${bucket} ${name}`,
    confirm: 'Take snapshot',
    run: ({ name }) => act({ action: 'createSnapshot', path: bucket, name }).then(() => `Took the snapshot ${name}.`),
  });

export const deleteSnapshot = ({ bucket, snapshot }: Place) =>
  ask({
    title: `Delete the snapshot ${snapshot}`,
    text: 'Files that exist only in this snapshot are lost permanently.',
    command: () => shell`ozone sh snapshot delete ${bucket} ${snapshot}`,
    confirm: 'Delete snapshot',
    danger: true,
    run: async () => {
      await act({ action: 'deleteSnapshot', path: bucket, name: snapshot });
      amend({ snapshot: '', compare: '', after: '' });
      return `Deleted the snapshot ${snapshot}.`;
    },
  });
