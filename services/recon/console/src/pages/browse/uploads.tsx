// The queue of uploads. It outlives the page, and sends one file at a time.

import { useEffect, useState } from 'preact/hooks';
import { type ApiError, refresh, session, upload } from '../../api.ts';
import { counted, sentence, size } from '../../format.ts';
import { createStore } from '../../store.ts';
import { whenSignedIn } from '../../ui/dialogs.tsx';
import { notify } from '../../ui/notices.tsx';
import { Button, IconButton, Meter } from '../../ui/parts.tsx';
import type { Place } from './place.ts';

type Upload = { path: string; file: File; sent: number; replace?: boolean; error?: ApiError | null; controller?: AbortController };
type NamedFile = [path: string, file: File];

const CONFLICT = 409;
const LISTED = 5;
/** A finished job is removed. */
const jobs = createStore<Upload[]>([]);
let isRunning = false;

const remove = (job: Upload) => jobs.set(jobs.get().filter((other) => other !== job));
const nextJob = () => jobs.get().find((job) => !job.error);

function update(job: Upload, changes: Partial<Upload>) {
  Object.assign(job, changes);
  jobs.set([...jobs.get()]);
}

function cancel(job: Upload) {
  remove(job);
  job.controller?.abort();
}

// The next user of this browser must neither see the names of the files, nor send them under his own name.
let user = session.get()?.user;
session.subscribe((visitor) => {
  const left = visitor?.user === user ? [] : jobs.get();
  user = visitor?.user;
  left.forEach(cancel);
  if (left.length) notify(`The sign-in has ended, so ${counted(left.length, 'file')} could not be uploaded.`);
});

async function run() {
  if (isRunning) return;
  isRunning = true;
  let done = 0;
  for (let job = nextJob(); job; job = nextJob()) {
    job.controller = new AbortController();
    try {
      await upload(job.path, job.file, {
        replace: job.replace,
        signal: job.controller.signal,
        onProgress: (sent) => update(job, { sent }),
      });
      remove(job);
      done += 1;
    } catch (error) {
      update(job, { error: error as ApiError });
    }
  }
  isRunning = false;
  refresh();
  if (done) notify(`Uploaded ${counted(done, 'file')}.`);
}

/** The paths of `files` are below `place`. */
export function enqueue(place: Place, files: NamedFile[]) {
  whenSignedIn(() => {
    jobs.set([...jobs.get(), ...files.map(([name, file]) => ({ path: place.child(name), file, sent: 0 }))]);
    run();
  });
}

async function filesBelow(entry: FileSystemEntry): Promise<NamedFile[]> {
  if (entry.isFile)
    return [[entry.fullPath.slice(1), await new Promise<File>((...settle) => (entry as FileSystemFileEntry).file(...settle))]];
  const reader = (entry as FileSystemDirectoryEntry).createReader();
  const files: NamedFile[] = [];
  for (;;) {
    const batch = await new Promise<FileSystemEntry[]>((...settle) => reader.readEntries(...settle));
    if (!batch.length) return files;
    files.push(...(await Promise.all(batch.map(filesBelow))).flat());
  }
}

function droppedFiles(item: DataTransferItem): NamedFile[] | Promise<NamedFile[]> {
  const [entry, file] = [item.webkitGetAsEntry(), item.getAsFile()!];
  return entry?.isDirectory ? filesBelow(entry) : [[file.name, file]];
}

/** Uploads the files and directories that are dropped anywhere in the window. */
export function DropTarget({ place }: { place: Place }) {
  const [isOver, setOver] = useState(false);
  useEffect(() => {
    const listening = new AbortController();
    const on = (type: 'dragover' | 'dragleave' | 'drop', handle?: (items: DataTransferItem[]) => void) =>
      addEventListener(
        type,
        (event) => {
          if (!event.dataTransfer?.types.includes('Files')) return;
          event.preventDefault();
          setOver(type === 'dragover' || (type === 'dragleave' && event.relatedTarget !== null));
          handle?.([...event.dataTransfer.items].filter((item) => item.kind === 'file'));
        },
        { signal: listening.signal },
      );
    on('dragover');
    on('dragleave');
    on('drop', (items) =>
      Promise.all(items.map(droppedFiles)).then(
        (files) => enqueue(place, files.flat()),
        (error) => notify(`The files cannot be read. ${sentence(error.message)}`),
      ),
    );
    return () => listening.abort();
  }, [place.path]);
  return (
    isOver && (
      <div class="drop">
        <p>Drop to upload to {place.path}</p>
      </div>
    )
  );
}

function Job({ job }: { job: Upload }) {
  const { path, file, sent, error } = job;
  const exists = error?.status === CONFLICT;
  const retry = () =>
    whenSignedIn(() => {
      update(job, { error: null, sent: 0, replace: job.replace || exists });
      run();
    });
  return (
    <li>
      <div>
        <strong title={path}>{file.name}</strong>
        {error ? (
          <small class="obstacle" role="alert">
            {exists ? 'This name exists already.' : sentence(error.message)}
          </small>
        ) : (
          <>
            <Meter value={sent} most={file.size} />
            <small class="muted">
              {size(sent)} of {size(file.size)}
            </small>
          </>
        )}
      </div>
      {error && (
        <Button kind="small" onClick={retry}>
          {exists ? 'Replace' : 'Retry'}
        </Button>
      )}
      <IconButton icon="close" label={`Cancel the upload of ${file.name}`} onClick={() => cancel(job)} />
    </li>
  );
}

addEventListener('beforeunload', (event) => isRunning && event.preventDefault());

export function Uploads() {
  const all = jobs.use();
  return (
    all.length > 0 && (
      <section class="card uploads" aria-label="Uploads">
        <div class="card-head">
          <h2>Uploads</h2>
          <span class="muted">{counted(all.length, 'file')} left</span>
        </div>
        <ul>
          {all.slice(0, LISTED).map((job) => (
            <Job job={job} />
          ))}
        </ul>
      </section>
    )
  );
}
