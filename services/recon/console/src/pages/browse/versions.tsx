// The history of a directory in a bucket with versioning, with its deleted keys.

import { address, usePoll } from '../../api.ts';
import { moment, size } from '../../format.ts';
import { link } from '../../route.ts';
import type { Schema } from '../../types.ts';
import { Icon } from '../../ui/icons.tsx';
import { Badge, type Column, IconButton, Loaded, Table } from '../../ui/parts.tsx';
import { restoreVersion } from './actions.ts';
import { Pages } from './listing.tsx';
import type { Place } from './place.ts';

/** A directory has no `version`. */
type Row = { name: string; version?: Schema<'Version'> };

function Name({ place, name, version }: Row & { place: Place }) {
  return (
    <div class="entry">
      {version ? (
        <span>{name}</span>
      ) : (
        <a href={link('browse', { path: place.child(name), view: 'versions' })}>
          <Icon name="folder" />
          {name}
        </a>
      )}
      {version?.isDeleteMarker && <Badge tone={version.isLatest ? 'critical' : ''}>Deleted</Badge>}
      {version?.isLatest && !version.isDeleteMarker && <Badge>Current</Badge>}
    </div>
  );
}

function Actions({ place, version }: { place: Place; version: Schema<'Version'> }) {
  const { name, id, isLatest, modified } = version;
  const label = `${name} of ${moment(modified)}`;
  return (
    <div class="buttons">
      {!isLatest && <IconButton icon="restore" label={`Restore ${label}`} onClick={() => restoreVersion(place, version)} />}
      <IconButton
        icon="download"
        label={`Download ${label}`}
        href={address('file', { path: place.child(name), version: id })}
        download={name}
      />
    </div>
  );
}

export function Versions({ place, prefix, after }: { place: Place; prefix?: string; after?: string }) {
  const page = usePoll('browse/versions', { path: place.path, prefix, after }, 3000);
  const columns: Column<Row>[] = [
    ['Name', (row) => <Name place={place} {...row} />],
    ['Time', ({ version }) => moment(version?.modified)],
    ['Size', ({ version }) => size(version?.isDeleteMarker ? undefined : version?.size), 'number'],
    ['Owner', ({ version }) => version?.owner || '–', 'minor'],
    ['Actions', ({ version }) => version && !version.isDeleteMarker && <Actions place={place} version={version} />, 'actions'],
  ];
  return (
    <Loaded of={page}>
      {({ directories, versions, next }) => {
        const rows: Row[] = [...directories.map((name) => ({ name })), ...versions.map((version) => ({ name: version.name, version }))];
        return (
          <>
            <Table
              compact
              columns={columns}
              rows={rows}
              rowKey={(row) => `${row.version?.id} ${row.name}`}
              empty="There are no versions here."
            />
            <Pages after={after} next={next} />
          </>
        );
      }}
    </Loaded>
  );
}
