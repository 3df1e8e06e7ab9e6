// The sign-in at an issuer of OpenID Connect.

import { usePoll } from '../api.ts';

/** The list is empty while no OM leads. */
const POLL_MS = 5000;

export function Issuers() {
  const { data } = usePoll('session/issuers', {}, POLL_MS);
  return (
    <div class="buttons issuers">
      {data?.issuers.map(({ name, url }) => (
        <a class="button primary" href={url}>
          Sign in with {name}
        </a>
      ))}
    </div>
  );
}
