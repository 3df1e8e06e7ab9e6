import { useEffect, useState } from 'preact/hooks';
import { type Poll, address, readText } from '../../api.ts';
import { moment, size } from '../../format.ts';
import { amend } from '../../route.ts';
import type { Query, Schema } from '../../types.ts';
import { Modal } from '../../ui/dialogs.tsx';
import { Icon } from '../../ui/icons.tsx';
import { Button, Empty, Loaded } from '../../ui/parts.tsx';
import { HistoryLink } from './history.tsx';
import type { Place } from './place.ts';
import { restore } from './restore.tsx';

/** Both as in services/recon/src/api/files.rs. */
const IMAGE = /\.(png|jpe?g|gif|webp)$/i;
const PREVIEW_BYTES = 64 << 10;

function Text({ file }: { file: Query<'file'> }) {
  const [state, setState] = useState<Poll<{ text: string }>>({});
  useEffect(
    () =>
      void readText('file', file).then(
        (text) => setState({ data: { text } }),
        (error) => setState({ error }),
      ),
    [],
  );
  const content = ({ text }: { text: string }) => {
    if (!text) return <Empty>The file is empty.</Empty>;
    if (/[\0-\x08]/.test(text)) return <Empty>The file is neither text nor an image, so it has no preview.</Empty>;
    return (
      <pre class="preview" tabindex={0} role="region" aria-label="Content">
        {text}
      </pre>
    );
  };
  return <Loaded of={state}>{content}</Loaded>;
}

function Picture({ file, name }: { file: Query<'file'>; name: string }) {
  const [hasFailed, setFailed] = useState(false);
  return hasFailed ? <Text file={file} /> : <img class="preview" src={address('file', file)} alt={name} onError={() => setFailed(true)} />;
}

/** `entry` is absent if the file is on another page of the listing. */
export function Preview({ place, name, entry }: { place: Place; name: string; entry?: Schema<'Entry'> }) {
  const file: Query<'file'> = { path: place.child(name), snapshot: place.snapshot };
  const [close, isImage] = [() => amend({ file: '' }), IMAGE.test(name)];
  const facts = [
    entry && `${size(entry.size)} · ${entry.owner} · ${moment(entry.modified)}`,
    place.snapshot && `in the snapshot ${place.snapshot}`,
    !isImage && (entry?.size ?? 0) > PREVIEW_BYTES && `the preview shows the first ${size(PREVIEW_BYTES)}`,
  ];
  const View = isImage ? Picture : Text;
  return (
    <Modal title={name} wide onClose={close}>
      <p class="muted">{facts.filter(Boolean).join(' · ')}</p>
      <View file={{ ...file, preview: true }} name={name} />
      <div class="buttons">
        <HistoryLink path={place.child(name)} />
        {place.snapshot && (
          <Button icon="restore" onClick={() => restore(place, { name })}>
            Restore
          </Button>
        )}
        <a class="button primary" href={address('file', file)} download={name}>
          <Icon name="download" />
          Download
        </a>
      </div>
    </Modal>
  );
}
