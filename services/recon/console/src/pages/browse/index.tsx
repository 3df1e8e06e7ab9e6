// Volumes, buckets, directories and files, now or in a snapshot.

import type { TargetedEvent } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';
import { usePoll } from '../../api.ts';
import { counted, size } from '../../format.ts';
import { amend, link } from '../../route.ts';
import { Icon } from '../../ui/icons.tsx';
import { Button, Card, Choice, Loaded, type Parent } from '../../ui/parts.tsx';
import { create } from './actions.ts';
import { Deleted } from './deleted.tsx';
import { History, HistoryLink } from './history.tsx';
import { Listing } from './listing.tsx';
import { pathOf, Place, shownName } from './place.ts';
import { Preview } from './preview.tsx';
import { useRights } from './rights.ts';
import { createBucket } from './settings/actions.tsx';
import { Settings, Traits } from './settings/index.tsx';
import { Timeline } from './timeline.tsx';
import { Treemap } from './treemap.tsx';
import { DropTarget, enqueue } from './uploads.tsx';
import { Versions } from './versions.tsx';

const POLL_MS = 3000;

function Trail({ place: { parts, snapshot }, children }: Parent & { place: Place }) {
  const names = ['All volumes', ...parts.map(shownName)];
  const step = (name: string, depth: number) => {
    const target = { path: pathOf(parts.slice(0, depth)), snapshot: depth >= 2 && snapshot };
    return (
      <li>
        <a href={link('browse', target)}>{name}</a>
      </li>
    );
  };
  return (
    <div>
      {parts.length > 0 && (
        <nav class="trail" aria-label="Parents">
          <ol>{names.slice(0, -1).map(step)}</ol>
        </nav>
      )}
      <div class="buttons">
        <h1>{names.at(-1)}</h1>
        {children}
      </div>
    </div>
  );
}

function Tools({ place, isObjectStore }: { place: Place; isObjectStore?: boolean }) {
  const picker = useRef<HTMLInputElement>(null);
  const mayAdd = useRights(place.path)({ volume: 'CreateVolume', bucket: 'CreateBucket', directory: 'PutObject' }[place.childKind]);
  const chosen = ({ currentTarget: target }: TargetedEvent<HTMLInputElement>) => {
    enqueue(
      place,
      [...(target.files ?? [])].map((file) => [file.name, file]),
    );
    target.value = '';
  };
  return (
    <div class="buttons">
      {place.isInBucket && <HistoryLink path={place.path} />}
      {place.isInBucket && (
        <a class="button" href={link('browse', { path: place.bucket, view: 'settings' })}>
          <Icon name="settings" />
          Bucket settings
        </a>
      )}
      {mayAdd && !isObjectStore && (
        <Button
          icon="plus"
          kind={place.isInBucket ? '' : 'primary'}
          onClick={() => (place.childKind === 'bucket' ? createBucket : create)(place)}
        >
          New {place.childKind}
        </Button>
      )}
      {mayAdd && place.isInBucket && (
        <>
          <Button icon="upload" kind="primary" onClick={() => picker.current?.click()}>
            Upload
          </Button>
          <input ref={picker} type="file" multiple hidden onChange={chosen} />
          <DropTarget place={place} />
        </>
      )}
    </div>
  );
}

/** A text with slashes opens its directory, and searches there. */
function Search({ place, prefix = '', view }: { place: Place; prefix?: string; view?: string }) {
  const field = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => void (field.current!.value = prefix), [place.path, prefix]);
  const search = (event: Event) => {
    event.preventDefault();
    const parts = field.current!.value.split('/');
    const start = parts.pop();
    location.hash = link('browse', {
      path: parts.length ? place.child(parts.join('/')) : place.path,
      snapshot: place.snapshot,
      view,
      prefix: start,
    });
  };
  return (
    <form class="search" role="search" onSubmit={search}>
      <input
        ref={field}
        type="search"
        aria-label="Search by prefix"
        placeholder="Search by prefix"
        autocapitalize="off"
        onInput={(event) => event.currentTarget.value || search(event)}
      />
    </form>
  );
}

function SettingsPage({ place }: { place: Place }) {
  const bucket = usePoll('bucket', { path: place.path }, POLL_MS);
  return (
    <>
      <div class="page-head">
        <Trail place={place} />
        <a class="button" href={link('browse', { path: place.path })}>
          <Icon name="folder" />
          Files
        </a>
      </div>
      <Loaded of={bucket}>{(data) => <Settings path={place.path} bucket={data} />}</Loaded>
    </>
  );
}

function HistoryPage({ path = '/', hours }: Partial<Record<string, string>>) {
  const place = new Place(path, '');
  return (
    <>
      <div class="page-head">
        <Trail place={place} />
        <a class="button" href={link('browse', { path: place.bucket })}>
          <Icon name="folder" />
          Files
        </a>
      </div>
      <History place={place} hours={hours} />
    </>
  );
}

export function Browse(parameters: Partial<Record<string, string>>) {
  const { bucket } = new Place(parameters.path ?? '/', '');
  if (bucket && parameters.view === 'history') return <HistoryPage {...parameters} />;
  return bucket && parameters.view === 'settings' ? <SettingsPage place={new Place(bucket, '')} /> : <FilesPage {...parameters} />;
}

function FilesPage({ path = '/', snapshot = '', compare, file, after, view, prefix }: Partial<Record<string, string>>) {
  const place = new Place(path, snapshot);
  const bucket = usePoll(place.path === place.bucket && 'bucket', { path: place.bucket }, 10_000).data;
  const showsVersions = view === 'versions' && !place.snapshot;
  const page = usePoll('browse', { path: place.path, snapshot: place.snapshot, prefix, after: !showsVersions && after }, POLL_MS);
  // A poll of its own keeps the slider in place while the listing of another moment loads, or fails.
  const snapshots = usePoll(place.bucket && 'browse', { path: place.bucket }, 10_000).data?.snapshots;
  const sizes = usePoll(!place.snapshot && 'browse/sizes', { path: place.path }, POLL_MS).data;
  const isAbsent = place.snapshot && page.error?.status === 404;
  const entry = page.data?.entries.find((it) => it.name === file && !it.isDirectory);
  const views = place.isInBucket && !place.snapshot && (
    <Choice
      label="View"
      options={[['', 'Current'], page.data?.hasVersions ? ['versions', 'Versions'] : ['deleted', 'Deleted']]}
      value={view ?? ''}
      onChange={(chosen) => amend({ view: chosen, prefix: '', after: '' })}
    />
  );
  return (
    <>
      <div class="page-head">
        <Trail place={place}>{bucket && <Traits bucket={bucket} />}</Trail>
        {!place.snapshot && <Tools place={place} isObjectStore={page.data?.isObjectStore} />}
      </div>
      <div class="browser">
        <Card
          title={place.snapshot ? `Content in ${place.snapshot}` : 'Content'}
          note={place.snapshot && 'Read-only'}
          tools={
            <>
              <Search place={place} prefix={prefix} view={view} />
              {views}
            </>
          }
        >
          {showsVersions ? (
            <Versions place={place} prefix={prefix} after={after} />
          ) : view === 'deleted' && !place.snapshot ? (
            <Deleted place={place} prefix={prefix} />
          ) : (
            <Loaded of={isAbsent ? { data: { entries: [], snapshots: [], hasVersions: false } } : page}>
              {(data) => (
                <Listing
                  key={`${place.path} ${place.snapshot}`}
                  place={place}
                  page={data}
                  position={{ prefix, after }}
                  tiles={sizes?.tiles}
                />
              )}
            </Loaded>
          )}
        </Card>
        <div class="side">
          {snapshots && <Timeline place={place} snapshots={snapshots} compare={compare} />}
          {sizes && sizes.size > 0 && (
            <Card title="Sizes" note={`${size(sizes.size)} in ${counted(sizes.files, 'file')} · ${size(sizes.withCopies)} with copies`}>
              <Treemap place={place} tiles={sizes.tiles} total={sizes.size} />
              {!sizes.complete && <p class="muted">This tree is very large, so the sizes may leave out some of its entries.</p>}
            </Card>
          )}
        </div>
      </div>
      {file && <Preview key={`${place.child(file)} ${place.snapshot}`} place={place} name={file} entry={entry} />}
    </>
  );
}
