// The actions that the console offers. The OM still decides about each request.

import { usePoll } from '../../api.ts';

/** Tells whether the visitor may take an action of S3 at `path`. If that cannot be found out, each action is offered. */
export function useRights(path: string, entry = '') {
  const { data, error } = usePoll('people/rights', { path, entry }, 10_000);
  return (action: string) => (data ? data.includes(action) : Boolean(error));
}
