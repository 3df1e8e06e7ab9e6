// The types of Recon's API. `npm run check` generates `openapi.d.ts` from `services/recon/openapi.json`.

import type { components, paths } from './openapi.d.ts';

export type Schema<Name extends keyof components['schemas']> = components['schemas'][Name];

type WithoutSlash<Full> = Full extends `/${infer Rest}` ? Rest : never;
/** A path below `/api/v1/`. */
export type Path = WithoutSlash<keyof paths>;
export type Method = 'get' | 'put' | 'post' | 'delete';

type Operation<P extends Path, M extends Method> = paths[`/${P}`][M];
type Json<Content> = { content: { 'application/json': Content } };
/** Stands for a path or a parameter that is left out. */
export type Absent = '' | false | null | undefined;
type OrAbsent<Fields> = [Fields] extends [never] ? Record<string, never> : { [Name in keyof Fields]: Fields[Name] | Absent };

export type Query<P extends Path, M extends Method = 'get'> =
  Operation<P, M> extends { parameters: { query?: infer Fields } } ? OrAbsent<NonNullable<Fields>> : never;
export type Body<P extends Path, M extends Method> = Operation<P, M> extends { requestBody: Json<infer Content> } ? Content : never;
export type Reply<P extends Path, M extends Method = 'get'> =
  Operation<P, M> extends { responses: { 200: Json<infer Content> } } ? Content : never;
export type Refusal = components['responses']['Failure']['content']['application/json'];

type Outcomes = {
  addUser: Schema<'AddedUser'>;
  createKey: Schema<'CreatedKey'>;
  purgeDeleted: Schema<'Undeleted'>;
  share: Schema<'ShareLink'>;
  startRestore: Schema<'Restore'>;
  trash: Schema<'Trashed'>;
  undelete: Schema<'Undeleted'>;
};
/** The description lists the results of all actions together. */
export type Outcome<Name> = Name extends keyof Outcomes ? Outcomes[Name] : Schema<'Empty'>;
