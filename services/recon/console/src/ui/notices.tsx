import { createStore } from '../store.ts';

const SHOWN_MS = 5000;
const notice = createStore('');
let timer: number;

/** Confirms a change for a few seconds. Screen readers announce it. */
export function notify(text: string) {
  clearTimeout(timer);
  notice.set(text);
  timer = setTimeout(() => notice.set(''), SHOWN_MS);
}

export function Notices() {
  const text = notice.use();
  return (
    <div class="notices" role="status">
      {text && <p>{text}</p>}
    </div>
  );
}
