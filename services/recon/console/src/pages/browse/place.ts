import { link } from '../../route.ts';

const TRASH = '.Trash';
/** The names before the former path of an entry in the trash: `.Trash`, the user and the checkpoint. */
const TRASH_DEPTH = 3;

/** Selects one page of a listing. */
export type Position = { prefix?: string; after?: string };

/** Only a further slash tells a directory with the empty name from the one above it. */
export const pathOf = (parts: string[]) => `/${parts.join('/')}${parts.at(-1) === '' ? '/' : ''}`;

/** Shows the empty name as a mount does. */
export const shownName = (name: string) => name || '␛';

/** A position in the namespace: the root, a volume, a bucket or a directory, now or in a snapshot. */
export class Place {
  readonly parts: string[];
  readonly path: string;
  readonly isInBucket: boolean;
  /** `/volume/bucket`, or empty above buckets. */
  readonly bucket: string;
  readonly snapshot: string;
  /** The kind of the entries that can be opened. */
  readonly childKind: 'volume' | 'bucket' | 'directory';

  constructor(path: string, snapshot: string) {
    // The key of an object can have empty parts, as in `logs//monday`.
    const [, bucket, key] = path.match(/^(\/*[^/]+\/+[^/]+)\/(.+)$/s) ?? ['', path, ''];
    this.parts = [...bucket.split('/').filter(Boolean), ...(key ? key.replace(/\/$/, '').split('/') : [])];
    this.path = pathOf(this.parts);
    this.isInBucket = this.parts.length >= 2;
    this.bucket = this.isInBucket ? `/${this.parts.slice(0, 2).join('/')}` : '';
    this.snapshot = this.isInBucket ? snapshot : '';
    this.childKind = (['volume', 'bucket'] as const)[this.parts.length] ?? 'directory';
  }

  child(name: string) {
    return pathOf([...this.parts, name]);
  }

  /** The path of an entry within its bucket. */
  key(name: string) {
    return [...this.parts.slice(2), name].join('/');
  }

  isTrash(name: string) {
    return this.key(name).split('/')[0] === TRASH;
  }

  /** The path from which an entry has moved to the trash, or empty. */
  formerKey(name: string) {
    return this.isTrash(name) ? this.key(name).split('/').slice(TRASH_DEPTH).join('/') : '';
  }

  /** The address that opens a directory, or the preview of a file. */
  linkTo({ name, isDirectory }: { name: string; isDirectory?: boolean }, position?: Position) {
    const target = isDirectory ? { path: this.child(name) } : { path: this.path, file: name, ...position };
    return link('browse', { ...target, snapshot: this.snapshot });
  }
}
