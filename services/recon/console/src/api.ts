// Requests to Recon (docs/operations/monitoring.md).

import { useEffect, useState } from 'preact/hooks';
import { withQuery } from './route.ts';
import { createStore } from './store.ts';
import type { Absent, Body, Method, Outcome, Path, Query, Refusal, Reply, Schema } from './types.ts';

/** Longer than Recon's own deadline, whose error names the server. */
const READ_TIMEOUT_MS = 15_000;
const RETRY_MS = 2000;

/** The reply of `/session`, or `null` before the first. */
export const session = createStore<Reply<'session'> | null>(null);
/** Whether the last request got a reply. */
export const isReachable = createStore(true);
/** Counts the changes made in this tab. Each one refreshes all data on the page. */
const changes = createStore(0);

export const refresh = () => changes.set(changes.get() + 1);
export const address = <P extends Path, M extends Method = 'get'>(path: P, parameters?: Query<P, M>) =>
  withQuery(`api/v1/${path}`, parameters);

/** `status` is 0 without a reply. */
export class ApiError extends Error {
  status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

const noReply = () => new ApiError(0, 'Recon does not answer');
// The sign-in has no token yet, but needs the header too.
const tokenHeader = (): [string, string] => ['x-csrf-token', session.get()?.token ?? 'none'];

function refusal(status: number, body: string) {
  try {
    return new ApiError(status, (JSON.parse(body) as Refusal).message);
  } catch {
    return new ApiError(status, `Recon answers with status ${status}`);
  }
}

async function request(url: string, options: RequestInit) {
  let response, body;
  try {
    response = await fetch(url, options);
    body = await response.text();
  } catch (error) {
    if ((error as Error).name !== 'AbortError') isReachable.set(false);
    throw noReply();
  }
  isReachable.set(true);
  if (response.ok) return body;
  throw refusal(response.status, body);
}

async function send<P extends Path, M extends Method>(method: M, path: P, body?: Body<P, M>): Promise<Reply<P, M>> {
  const headers: [string, string][] = [tokenHeader(), ['content-type', 'application/json']];
  return JSON.parse(await request(address(path), { method, headers, body: JSON.stringify(body) }));
}

export function readText<P extends Path>(path: P, parameters?: Query<P>, cancelled?: AbortSignal) {
  const signals = [AbortSignal.timeout(READ_TIMEOUT_MS), cancelled].filter((signal) => signal !== undefined);
  return request(address(path, parameters), { signal: AbortSignal.any(signals) });
}

export const read = async <P extends Path>(...question: Parameters<typeof readText<P>>): Promise<Reply<P>> =>
  JSON.parse(await readText(...question));

async function changeSession(reply: Promise<Reply<'session'>>) {
  session.set(await reply);
  // Also discards a reply about the old session that is still on its way.
  refresh();
}

export const signIn = (key: Schema<'Key'>) => changeSession(send('post', 'session', key));
export const signOut = () => changeSession(send('delete', 'session'));
export const act = <Name extends string>(action: Schema<'Action'> & { action: Name }) =>
  send('post', 'actions', action).finally(refresh) as Promise<Outcome<Name>>;

type UploadOptions = { replace?: boolean; onProgress: (sent: number) => void; signal: AbortSignal };

/** `fetch` cannot report the progress of an upload. */
export function upload(path: string, file: File, { replace, onProgress, signal }: UploadOptions) {
  return new Promise<void>((resolve, reject) => {
    const transfer = new XMLHttpRequest();
    transfer.open('PUT', address<'file', 'put'>('file', { path, replace }));
    transfer.setRequestHeader(...tokenHeader());
    transfer.upload.onprogress = (event) => onProgress(event.loaded);
    transfer.onload = () => (transfer.status < 300 ? resolve() : reject(refusal(transfer.status, transfer.responseText)));
    transfer.onerror = () => reject(new ApiError(0, 'the connection broke: the file may exist already, or Recon does not answer'));
    transfer.onabort = () => reject(new ApiError(0, 'the upload was cancelled'));
    signal.onabort = () => transfer.abort();
    transfer.send(file);
  });
}

/** After a failure, `data` is the last good reply. */
export type Poll<Data> = { data?: Data; error?: ApiError | null };

/** Reads `path` every `everyMs` while the tab is visible, or with 0 until it succeeds. Without a path it reads nothing. */
export function usePoll<P extends Path>(path: P | Absent, parameters?: Query<P>, everyMs = 2000): Poll<Reply<P>> {
  const url = path && address(path, parameters);
  const [state, setState] = useState<Poll<Reply<P>> & { url?: string }>({});
  const change = changes.use();
  useEffect(() => {
    if (!path || !url) return undefined;
    let timer: number;
    // A browser has few connections to one host. Requests that wait for a hung OM must not keep them from the next page.
    const ended = new AbortController();
    const poll = async (isFirst: boolean) => {
      let outcome: Poll<Reply<P>> = {};
      if (isFirst || !document.hidden) {
        outcome = await read(path, parameters, ended.signal).then(
          (data) => ({ data, error: null }),
          (error) => ({ error }),
        );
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
