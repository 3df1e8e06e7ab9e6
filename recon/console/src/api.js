// Requests to Recon (docs/monitoring.md).

import { useEffect, useState } from 'preact/hooks';
import { withQuery } from './route.js';
import { createStore } from './store.js';

/** Longer than Recon's own deadline, whose error names the server. */
const READ_TIMEOUT_MS = 15_000;
const RETRY_MS = 2000;

/** The reply of `/session`, or `null` before the first. */
export const session = createStore(null);
/** Whether the last request got a reply. */
export const isReachable = createStore(true);
/** Counts the changes made in this tab. Each one refreshes all data on the page. */
const changes = createStore(0);

export const refresh = () => changes.set(changes.get() + 1);
export const address = (path, parameters) => withQuery(`api/v1/${path}`, parameters);

/** `status` is 0 without a reply. */
class ApiError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

const noReply = () => new ApiError(0, 'Recon does not answer');
// The sign-in has no token yet, but needs the header too.
const tokenHeader = () => ['x-csrf-token', session.get()?.token ?? 'none'];

function refusal(status, body) {
  try {
    return new ApiError(status, JSON.parse(body).message);
  } catch {
    return new ApiError(status, `Recon answers with status ${status}`);
  }
}

async function request(url, options) {
  let response, body;
  try {
    response = await fetch(url, options);
    body = await response.text();
  } catch (error) {
    if (error.name !== 'AbortError') isReachable.set(false);
    throw noReply();
  }
  isReachable.set(true);
  if (response.ok) return body;
  throw refusal(response.status, body);
}

async function send(method, path, body) {
  const headers = [tokenHeader(), ['content-type', 'application/json']];
  return JSON.parse(await request(address(path), { method, headers, body: JSON.stringify(body) }));
}

export function readText(path, parameters, cancelled) {
  const signals = [AbortSignal.timeout(READ_TIMEOUT_MS), cancelled].filter(Boolean);
  return request(address(path, parameters), { signal: AbortSignal.any(signals) });
}

export const read = async (...question) => JSON.parse(await readText(...question));

async function changeSession(method, key) {
  session.set(await send(method, 'session', key));
  // Also discards a reply about the old session that is still on its way.
  refresh();
}

export const signIn = (key) => changeSession('POST', key);
export const signOut = () => changeSession('DELETE');
export const act = (action) => send('POST', 'actions', action).finally(refresh);

/** `fetch` cannot report the progress of an upload. */
export function upload(path, file, { replace, onProgress, signal }) {
  return new Promise((resolve, reject) => {
    const transfer = new XMLHttpRequest();
    transfer.open('PUT', address('file', { path, replace }));
    transfer.setRequestHeader(...tokenHeader());
    transfer.upload.onprogress = (event) => onProgress(event.loaded);
    transfer.onload = () => (transfer.status < 300 ? resolve() : reject(refusal(transfer.status, transfer.responseText)));
    transfer.onerror = () => reject(new ApiError(0, 'the connection broke: the file may exist already, or Recon does not answer'));
    transfer.onabort = () => reject(new ApiError(0, 'the upload was cancelled'));
    signal.onabort = () => transfer.abort();
    transfer.send(file);
  });
}

/**
 * Reads `path` every `everyMs` while the tab is visible, or with 0 until it succeeds. Without a path it reads nothing.
 * Returns `{ data, error }`. After a failure, `data` is the last good reply.
 */
export function usePoll(path, parameters, everyMs = 2000) {
  const url = path && address(path, parameters);
  const [state, setState] = useState({});
  const change = changes.use();
  useEffect(() => {
    if (!url) return undefined;
    let timer;
    // A browser has few connections to one host. Requests that wait for a hung OM must not keep them from the next page.
    const ended = new AbortController();
    const poll = async (isFirst) => {
      let outcome = {};
      if (isFirst || !document.hidden) {
        outcome = await read(path, parameters, ended.signal).then((data) => ({ data, error: null }), (error) => ({ error }));
      }
      if (ended.signal.aborted) return;
      setState((old) => ({ ...(old.url === url && old), url, ...outcome }));
      if (everyMs || !outcome.data) timer = setTimeout(poll, everyMs || RETRY_MS, false);
    };
    poll(true);
    return () => {
      ended.abort();
      clearTimeout(timer);
    };
  }, [url, everyMs, change]);
  return state.url === url ? state : {};
}
