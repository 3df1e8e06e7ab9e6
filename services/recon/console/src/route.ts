// The page and its parameters are in the fragment of the address: `#/browse?path=/volume/bucket`.

import { createStore } from './store.ts';

type Parameters = Record<string, string | number | boolean | null | undefined>;

/** Leaves out empty parameters. */
export function withQuery(path: string, parameters: object = {}) {
  const encode = ([name, value]: [string, string]) => `${name}=${encodeURIComponent(value).replaceAll('%2F', '/')}`;
  const pairs = Object.entries(parameters)
    .filter(([, value]) => value)
    .map(encode);
  return pairs.length ? `${path}?${pairs.join('&')}` : path;
}

export const link = (page: string, parameters?: Parameters) => withQuery(`#/${page}`, parameters);

function parse() {
  const [, page = '', query = ''] = location.hash.match(/^#\/([^?]*)\??(.*)$/) ?? [];
  return { page, parameters: Object.fromEntries(new URLSearchParams(query)) };
}

export const route = createStore(parse());
addEventListener('hashchange', () => route.set(parse()));

/** Changes parameters of the current page, without a new entry in the browser's history. */
export function amend(changes: Parameters) {
  const { page, parameters } = route.get();
  history.replaceState(null, '', link(page, { ...parameters, ...changes }));
  route.set(parse());
}
