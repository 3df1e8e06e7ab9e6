import { act, address } from '../../api.ts';
import { moment, shell } from '../../format.ts';
import type { Schema } from '../../types.ts';
import { ask, show } from '../../ui/dialogs.tsx';
import { Command } from '../../ui/parts.tsx';
import type { Place } from './place.ts';

function showLink(name: string, { token, expires, origin }: Schema<'ShareLink'>) {
  const url = new URL(address('share', { token }), origin || location.href).href;
  show({
    title: `Link to ${name}`,
    text: (
      <>
        <p>It works until {moment(expires)}. To revoke it earlier, delete the access key that you signed in with.</p>
        <Command text={url} label="Copy the link" />
      </>
    ),
    command: () => shell`curl --fail --output ${`./${name}`} ${url}`,
  });
}

export const share = (place: Place, name: string) =>
  ask({
    title: `Share ${name}`,
    text: `The link downloads this file from the console without a sign-in, ${place.snapshot ? `as it is in ${place.snapshot}` : 'with all later changes'}.`,
    fields: [
      {
        name: 'hours',
        label: 'Valid for',
        value: '24',
        options: [
          ['1', '1 hour'],
          ['12', '12 hours'],
          ['24', '1 day'],
          ['168', '7 days'],
        ],
      },
    ],
    confirm: 'Create link',
    run: async ({ hours }) =>
      showLink(name, await act({ action: 'share', path: place.child(name), snapshot: place.snapshot, seconds: Number(hours) * 3600 })),
  });
