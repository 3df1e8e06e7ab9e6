// The dialogs that create a bucket and change its settings.

import { act, read } from '../../../api.ts';
import { flags, sentence, shell } from '../../../format.ts';
import type { Reply } from '../../../types.ts';
import { type FieldProps, type Values, ask, show, whenSignedIn } from '../../../ui/dialogs.tsx';
import { notify } from '../../../ui/notices.tsx';
import type { Option } from '../../../ui/parts.tsx';
import { nameField } from '../actions.ts';
import type { Place } from '../place.ts';

export type Bucket = Reply<'bucket'>;

export const DEFAULT = 'The default of the cluster';
const KEY_HINT = 'The name of a key from "ozone admin encryption". Leave empty for the default key.';

export function redundancyName(redundancy: string) {
  const [, data, parity] = redundancy.split('-');
  if (parity) return `Erasure coding ${data}+${parity}`;
  return redundancy === 'ONE' ? 'One copy' : 'Three copies';
}

const REDUNDANCIES = ['THREE', 'rs-3-2-1024k', 'rs-6-3-1024k', 'rs-10-4-1024k', 'ONE'].map((it): Option => [it, redundancyName(it)]);

export const countField = (name: string, label: string, value?: number | null): FieldProps => ({
  name,
  label,
  value: value?.toString(),
  type: 'number',
  min: 0,
  optional: true,
  half: true,
});

/** Versions need an object store. With object lock, the command chooses that layout too. */
const layoutOf = ({ layout, versioning, lock }: Values) => layout || (versioning || lock ? 'obs' : '');

export const createBucket = (place: Place) =>
  ask({
    title: 'New bucket',
    fields: [
      nameField('', place),
      {
        name: 'layout',
        label: 'Layout',
        optional: true,
        half: true,
        options: [
          ['', 'Automatic'],
          ['fso', 'File system'],
          ['obs', 'Object store'],
        ],
      },
      { name: 'redundancy', label: 'Redundancy', optional: true, half: true, options: [['', 'Default'], ...REDUNDANCIES] },
      { name: 'encrypted', label: 'Encryption', type: 'checkbox' },
      { name: 'key', label: 'Key', optional: true, hint: KEY_HINT, when: ({ encrypted }) => encrypted },
      {
        name: 'versioning',
        label: 'Versioning',
        type: 'checkbox',
        hint: 'An object store keeps replaced and deleted files.',
        when: ({ layout }) => layout !== 'fso',
      },
      { name: 'lock', label: 'Object lock', type: 'checkbox', hint: 'Allows retention and legal holds. It cannot be turned off.' },
    ],
    command: (values) => {
      const { name, redundancy, encrypted, key, versioning, lock } = values;
      const options = flags({
        layout: layoutOf(values),
        replication: redundancy,
        versioning: Boolean(versioning),
        objectLock: Boolean(lock),
      });
      return shell`ozone sh bucket create ${place.child(name)}` + options + (encrypted && shell` --bucketkey ${key}`);
    },
    confirm: 'Create',
    run: async (values) => {
      const [{ name, redundancy, encrypted, key, versioning, lock }, layout] = [values, layoutOf(values)];
      await act({
        action: 'createBucket',
        path: place.child(name),
        options: {
          isObjectStore: layout ? layout === 'obs' : null,
          redundancy: redundancy || null,
          encryptionKey: encrypted ? key : null,
          versioning: Boolean(versioning),
          objectLock: Boolean(lock),
        },
      });
      return `Created ${name}.`;
    },
  });

export const editRedundancy = (path: string, bucket: Bucket) =>
  ask({
    title: `Redundancy of ${path}`,
    text: 'The existing files are converted in the background.',
    fields: [
      {
        name: 'redundancy',
        label: 'Redundancy',
        value: bucket.redundancy ?? 'THREE',
        options: REDUNDANCIES,
        hint: 'Erasure coding 6+3 needs nine datanodes, and survives the loss of three. A single copy is lost if its datanode fails.',
      },
    ],
    command: ({ redundancy }) => shell`ozone sh bucket set-replication-config ${path} --replication ${redundancy}`,
    confirm: 'Save',
    run: ({ redundancy }) => act({ action: 'setRedundancy', path, redundancy }).then(() => 'Saved the redundancy.'),
  });

export const editEncryption = (path: string, { encryptionKey }: Bucket) =>
  ask({
    title: `Encryption of ${path}`,
    text: 'The key encrypts new files. The existing files stay as they are.',
    fields: [{ name: 'key', label: 'Key', value: encryptionKey ?? '', optional: true, hint: KEY_HINT }],
    command: ({ key }) => shell`ozone sh bucket set-encryption-key ${path} --key ${key}`,
    confirm: 'Encrypt new files',
    run: ({ key }) => act({ action: 'setEncryption', path, key }).then(() => 'Saved the encryption.'),
  });

export const editVersioning = (path: string, { versioning }: Bucket) =>
  ask({
    title: `Versioning of ${path}`,
    text: versioning
      ? 'The existing versions stay, but later changes make no new ones.'
      : 'Replaced and deleted files stay as versions, which take space.',
    command: () => shell`ozone sh bucket set-versioning ${path} ${versioning ? 'suspended' : 'enabled'}`,
    confirm: versioning ? 'Suspend' : 'Enable',
    run: () => act({ action: 'setVersioning', path, enabled: !versioning }).then(() => 'Saved the versioning.'),
  });

export const editLock = (path: string, { objectLock, retention }: Bucket) =>
  ask({
    title: `Object lock of ${path}`,
    text: objectLock ? 'The existing files keep their retention.' : 'Object lock cannot be turned off again.',
    fields: [
      {
        name: 'mode',
        label: 'Retention of new files',
        optional: true,
        value: retention ? (retention.isCompliance ? 'compliance' : 'governance') : '',
        options: [
          ['', 'None'],
          ['governance', 'Governance'],
          ['compliance', 'Compliance'],
        ],
        hint: 'Owners and administrators can end a governance retention early. Nobody can end a compliance retention early.',
      },
      { ...countField('period', 'Period', retention?.years || retention?.days), min: 1, optional: false, when: ({ mode }) => mode },
      {
        name: 'unit',
        label: 'Unit',
        value: retention?.years ? 'years' : 'days',
        options: [
          ['days', 'Days'],
          ['years', 'Years'],
        ],
        half: true,
        when: ({ mode }) => mode,
      },
    ],
    command: ({ mode, period, unit }) => shell`ozone sh bucket set-object-lock ${path}` + flags({ mode, [unit]: period }),
    confirm: objectLock ? 'Save' : 'Enable for good',
    danger: true,
    run: async ({ mode, period, unit }) => {
      const length = { days: 0, years: 0, [unit]: Number(period) };
      await act({ action: 'setObjectLock', path, retention: mode ? { isCompliance: mode === 'compliance', ...length } : null });
      return 'Saved the object lock.';
    },
  });

const isBlank = (values: Values) => !Object.values(values).some(Boolean);

export const editSchedule = (path: string, { schedule: old }: Bucket) =>
  ask({
    title: `Snapshot schedule of ${path}`,
    text: 'Scheduled snapshots beyond these counts are deleted, unless they are held. Clear all fields to end the schedule and keep its snapshots.',
    fields: [
      countField('hourly', 'Hourly snapshots', old?.hourly || null),
      countField('daily', 'Daily snapshots', old?.daily || null),
      countField('weekly', 'Weekly snapshots', old?.weekly || null),
      { name: 'every', label: 'Further interval', value: old?.every ?? '', optional: true, half: true, hint: 'Such as 15m.' },
      { ...countField('keep', 'Snapshots at that interval', old?.keep || null), optional: false, half: false, when: ({ every }) => every },
      {
        name: 'hold',
        label: 'Hold',
        value: old?.hold ?? '',
        optional: true,
        hint: 'For example 7d. Nobody can delete a snapshot before it is this old.',
      },
    ],
    command: (values) => shell`ozone sh snapshot schedule ${isBlank(values) ? 'remove' : 'set'} ${path}` + flags(values),
    confirm: 'Save',
    run: async (values) => {
      const [hourly, daily, weekly, keep] = [values.hourly, values.daily, values.weekly, values.keep].map(Number);
      const schedule = isBlank(values) ? null : { hourly, daily, weekly, keep, every: values.every || null, hold: values.hold || null };
      await act({ action: 'setSchedule', path, schedule });
      return schedule ? 'Saved the schedule.' : 'Ended the schedule.';
    },
  });

export const editPolicy = (path: string) =>
  whenSignedIn(async () => {
    const policy = await read('people/policy', { path }).catch((error) => notify(sentence(error.message)));
    if (!policy) return;
    show({
      title: `Policy of ${path}`,
      wide: true,
      text: policy.isPublic ? <p class="obstacle">This bucket is public: its policy allows requests without an access key.</p> : null,
      fields: [
        {
          name: 'document',
          label: 'Policy',
          value: policy.document,
          rows: 12,
          optional: true,
          hint: 'An S3 bucket policy in JSON. Empty for none.',
        },
      ],
      command: ({ document }) => (document.trim() ? shell`ozone s3 setpolicy ${path} policy.json` : shell`ozone s3 deletepolicy ${path}`),
      confirm: 'Save',
      run: ({ document }) => act({ action: 'setPolicy', path, document: document.trim() }).then(() => `Saved the policy of ${path}.`),
    });
  });
