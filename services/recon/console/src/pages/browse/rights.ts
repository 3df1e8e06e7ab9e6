// The actions that the console offers. The OM still decides about each request.

import { usePoll } from '../../api.ts';
import type { Schema } from '../../types.ts';

/** Tells whether the visitor may take an action of S3 at `path`. If that cannot be found out, each action is offered. */
export function useRights(path: string) {
  const { data, error } = usePoll('people/rights', { path }, 10_000);
  return (action: string) => (data ? data.includes(action) : Boolean(error) && error?.status !== 403);
}

export const mayRead = ({ denied }: Schema<'Entry'>) => !denied?.includes('GetObject');
export const mayDelete = ({ denied }: Schema<'Entry'>) => !denied?.some((action) => action.startsWith('Delete'));
