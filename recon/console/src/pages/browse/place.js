import { link } from '../../route.js';

const TRASH = '.Trash';

/** A position in the namespace: the root, a volume, a bucket or a directory, now or in a snapshot. */
export class Place {
  constructor(path, snapshot) {
    this.parts = path.split('/').filter(Boolean);
    this.path = `/${this.parts.join('/')}`;
    this.isInBucket = this.parts.length >= 2;
    this.bucket = this.isInBucket ? `/${this.parts.slice(0, 2).join('/')}` : null;
    this.snapshot = this.isInBucket ? snapshot : '';
    /** The kind of the entries that can be opened. */
    this.childKind = ['volume', 'bucket'][this.parts.length] ?? 'directory';
  }

  child(name) {
    return `/${[...this.parts, name].join('/')}`;
  }

  /** The path of an entry within its bucket. */
  key(name) {
    return [...this.parts.slice(2), name].join('/');
  }

  isTrash(name) {
    return this.key(name).split('/')[0] === TRASH;
  }

  /** The address that opens a directory, or the preview of a file. */
  linkTo({ name, isDirectory }, after) {
    const target = isDirectory ? { path: this.child(name) } : { path: this.path, file: name, after };
    return link('browse', { ...target, snapshot: this.snapshot });
  }
}
